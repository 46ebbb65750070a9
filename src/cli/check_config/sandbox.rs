//! Finds the directories that the sandbox of the systemd unit closes to the node. A command in a shell can write to them, so
//! no other check notices.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use crate::config::{Config, DEFAULT_PATH};

/// In rising order of precedence.
const UNIT_DIRECTORIES: [&str; 4] = [
    "/usr/lib/systemd/system",
    "/usr/local/lib/systemd/system",
    "/run/systemd/system",
    "/etc/systemd/system",
];

/// Returns the problem and the drop-in that solves it, if `file` is the configuration of this host's service.
pub(in crate::cli) fn problem(config: &Config, file: &Path) -> Option<String> {
    let is_of_service = file.canonicalize().ok()? == fs::canonicalize(DEFAULT_PATH).ok()?;
    if !is_of_service || !Path::new("/run/systemd/system").exists() {
        return None;
    }
    let stores = config.object_stores().into_iter().filter(|_| config.has_store());
    let roots = stores.filter_map(|of| of.store.local_root(&config.local_root()));
    let data_dir = &config.node.data_dir;
    let written = roots.filter(|root| !root.starts_with(data_dir)).chain([data_dir.clone()]);
    let unit = read_unit(&UNIT_DIRECTORIES.map(PathBuf::from));
    let lines: BTreeSet<_> = written.flat_map(|path| missing_lines(&unit, &path)).collect();
    (!lines.is_empty()).then(|| {
        format!(
            "the service's sandbox forbids writes that the node needs; run `systemctl edit ankusa`, and add the lines `[Service]`, `{}`",
            Vec::from_iter(lines).join("`, `")
        )
    })
}

/// Returns the unit, followed by its drop-ins.
fn read_unit(directories: &[PathBuf]) -> String {
    let unit = directories.iter().map(|it| it.join("ankusa.service")).rfind(|it| it.exists());
    let listed = directories.iter().flat_map(|it| fs::read_dir(it.join("ankusa.service.d")));
    let by_name: BTreeMap<_, _> =
        listed.flatten().flatten().map(|it| (it.file_name(), it.path())).collect();
    let drop_ins = by_name.into_values().filter(|it| it.extension() == Some("conf".as_ref()));
    let texts: Vec<_> = unit.into_iter().chain(drop_ins).flat_map(fs::read_to_string).collect();
    texts.join("\n").replace("\\\n", " ")
}

/// Returns the words that are assigned to `key`. An empty assignment discards the earlier ones.
fn words<'a>(unit: &'a str, key: &str) -> Vec<&'a str> {
    let mut words = Vec::new();
    for (_, value) in
        unit.lines().filter_map(|it| it.split_once('=')).filter(|it| it.0.trim() == key)
    {
        if value.trim().is_empty() {
            words.clear();
        }
        for (part, is_quoted) in value.split(['"', '\'']).zip([false, true].into_iter().cycle()) {
            words.extend(
                part.split(|c: char| c.is_whitespace() && !is_quoted).filter(|it| !it.is_empty()),
            );
        }
    }
    words
}

/// Returns the settings that the unit lacks for writes to `path`. A relative path is in the state directory.
fn missing_lines(unit: &str, path: &Path) -> Vec<String> {
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let is_in =
        |directory: &Path| path.starts_with(directory) || real(path).starts_with(real(directory));
    let is_in_any = |directories: &[&str]| directories.iter().any(|it| is_in(it.as_ref()));
    let is_listed = |key, base: &str| {
        let mut listed = words(unit, key).into_iter().flat_map(|word| word.split(':'));
        listed.any(|it| is_in(&Path::new(base).join(it.trim_start_matches(['-', '+']))))
    };
    let is = |key, values: &[&str]| words(unit, key).last().is_some_and(|it| values.contains(it));
    let is_on = |key| is(key, &["true", "yes", "on", "1", "tmpfs"]);
    if path.is_relative() || is_listed("StateDirectory", "/var/lib") || is_listed("BindPaths", "/")
    {
        return Vec::new();
    }
    // With the hyphen, the node also starts while the volume is missing.
    let writable = format!("ReadWritePaths=\"-{}\"", path.display());
    let lines = [
        (is_on("ProtectHome") && is_in_any(&["/home", "/root"]), "ProtectHome=read-only"),
        (is_on("PrivateTmp") && is_in_any(&["/tmp", "/var/tmp"]), "PrivateTmp=false"),
        (is("ProtectSystem", &["strict"]) && !is_listed("ReadWritePaths", "/"), &writable),
    ];
    lines.into_iter().filter(|(applies, _)| *applies).map(|(_, line)| line.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_reported_until_a_drop_in_opens_it() {
        let etc = tempfile::tempdir().unwrap();
        fs::create_dir(etc.path().join("ankusa.service.d")).unwrap();
        let shipped = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/systemd");
        let missing = |drop_in: &str, path: &str| {
            fs::write(etc.path().join("ankusa.service.d/override.conf"), drop_in).unwrap();
            missing_lines(&read_unit(&[shipped.clone(), etc.path().to_owned()]), path.as_ref())
        };
        for (drop_in, path, count) in [
            ("", "/var/lib/ankusa/a", 0),
            ("", "data", 0),
            ("", "/var/lib/ankusa2", 1),
            ("", "/mnt/my backups", 1),
            ("", "/home/a", 2),
            ("", "/var/tmp/a", 2),
            ("ReadWritePaths = /srv \\\n -/mnt/", "/mnt/a", 0),
            ("#ReadWritePaths=/mnt", "/mnt/a", 1),
            ("ReadWritePaths=/mnt\nReadWritePaths=", "/mnt/a", 1),
            ("ProtectSystem=full", "/mnt/a", 0),
            ("BindPaths=/srv:/mnt", "/mnt/a", 0),
        ] {
            let lines = missing(drop_in, path);
            assert_eq!(lines.len(), count, "{drop_in} {path}: {lines:?}");
            assert!(
                missing(&format!("{drop_in}\n{}", lines.join("\n")), path).is_empty(),
                "{path}"
            );
        }
    }
}

#!/usr/bin/env bash
# Checks the versions of the compilers, and installs the packages that a Debian or Ubuntu machine lacks. Prints nothing if none is
# missing, and otherwise logs what it installs. Without permission to install, it fails and names the packages.
#
#   scripts/setup.sh [--demo] [--brokers] [--package] [--servers] [--test] [--test-all] [--clients] [--check] [--lint] [--peers] [--hosts]
#
#   --demo    also curl and openssl, for the demo's example requests (optional)
#   --brokers also OpenSSL's headers, for the Cargo feature `kafka`
#   --package also those, and the tools that build a Debian package
#   --servers also those headers, the servers that tests and drills start (NATS, RabbitMQ, Redis, HAProxy), mkfs.xfs and git.
#             Debian enables a system service for each server; the tests do not use those services
#   --test    also Erlang (an independent codec for the stored terms), HAProxy, Prometheus and strace, for `make test`
#   --test-all also those of --package, --servers and --test, and ShellCheck, for `make test-all`
#   --clients also OpenSSL's headers, Chromium, HAProxy, faketime, webhook, Apache with PHP, and an SSH client and server without
#             a system service, for `make test-clients`
#   --check   also OpenSSL's headers, rustfmt and clippy, for `make check`
#   --lint    also ShellCheck, for scripts/lint.sh
#   --peers   also OpenSSL's headers, and the servers of `bench peers`: Redis, PostgreSQL and Restate (scripts/restate.sh,
#             optional). The benchmark does not use Debian's system services either
#   --hosts   also those of --package, QEMU, debootstrap, Buildah and SSH, for `make test-hosts`
#
# Every build needs Rust and GCC, and the tests also need Python, Node.js, Go and Java. This script installs none of them, because
# a distribution's versions are usually too old.
#
# Tools are detected directly (the compiler runs, libclang has its headers) instead of through the package manager, so
# tools that were installed another way are accepted.
set -euo pipefail
cd "$(dirname "$0")/.."

say() { printf 'setup: %s\n' "$*" >&2; }
die() { say "$*"; exit 1; }
have() { command -v "$1" >/dev/null 2>&1; }

for_demo=0 for_brokers=0 for_package=0 for_servers=0 for_tests=0 for_all_tests=0 for_clients=0 for_checks=0 for_lint=0 for_peers=0 for_hosts=0
for option in "$@"; do
  case $option in
    --demo) for_demo=1 ;;
    --brokers) for_brokers=1 ;;
    --package) for_brokers=1 for_package=1 ;;
    --servers) for_brokers=1 for_servers=1 ;;
    --test) for_tests=1 ;;
    --test-all) for_brokers=1 for_package=1 for_servers=1 for_tests=1 for_all_tests=1 ;;
    --clients) for_brokers=1 for_clients=1 ;;
    --check) for_brokers=1 for_checks=1 ;;
    --lint) for_lint=1 ;;
    --peers) for_brokers=1 for_peers=1 ;;
    --hosts) for_brokers=1 for_package=1 for_hosts=1 ;;
    *) die "unknown option $option; valid options are --demo, --brokers, --package, --servers, --test, --test-all, --clients, --check, --lint, --peers and --hosts" ;;
  esac
done

# Fails unless the first number that a command prints is at least the wanted version.
#
#   require NAME VERSION ADVICE COMMAND...
require() {
  local name=$1 version=$2 advice=$3 found
  found=$("${@:4}" 2>/dev/null | grep --only-matching --extended-regexp '[0-9]+(\.[0-9]+)*' | head -n 1) || true
  [ -n "$found" ] || die "$name $version or later is needed, but '$4' is missing: $advice"
  printf '%s\n' "$version" "$found" | sort --version-sort --check=quiet ||
    die "$name $version or later is needed, but '$4' has version $found: $advice"
}

check_compilers() {
  local cxx=${CXX:-g++} gcc_advice='put its cc and g++ first on the PATH; scripts/install-gcc.sh installs them'
  require Rust "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)" \
    "install it with rustup (https://rustup.rs), or run 'rustup update'" cargo --version
  # Clang has other version numbers. `cc` links the C++ runtime, so it must be as new as the compiler.
  if [[ $cxx != *clang* ]]; then
    require GCC 16 "$gcc_advice" "$cxx" -dumpfullversion
    require GCC 16 "$gcc_advice" cc -dumpfullversion
  fi

  [ "$for_servers$for_tests$for_clients$for_lint$for_hosts" = 00000 ] ||
    require Python "$(<.python-version)" 'see https://www.python.org/downloads' python3 --version
  [ "$for_all_tests$for_clients$for_lint$for_peers" = 0000 ] || require Node.js 26 'see https://nodejs.org' node --version
  [ "$for_clients$for_lint" = 00 ] || require Go 1.27 'see https://go.dev/dl' go version
  [ "$for_servers$for_clients$for_lint" = 000 ] || require Java 25 'install a JDK, such as https://adoptium.net' javac --version
}

# Prints the version of the newest installed libclang: bindgen loads that one, so that one must have its headers.
installed_libclang() {
  printf '%s\n' /usr/lib/*/libclang-[0-9]*.so* /usr/lib/llvm-*/lib/libclang*.so* |
    sed -n 's/.*libclang-\([0-9][0-9]*\)\(\.[0-9]*\)*\.so.*/\1/p; s|.*/llvm-\([0-9][0-9]*\)/lib/libclang\.so.*|\1|p' |
    sort -n | tail -n 1
}

libclang_is_whole() {
  # A user who sets LIBCLANG_PATH is responsible for its headers.
  [ -z "${LIBCLANG_PATH:-}" ] || return 0
  local version header
  version=$(installed_libclang)
  [ -n "$version" ] || return 1
  for header in "/usr/lib/llvm-$version/lib/clang"/*/include/stddef.h; do
    [ -f "$header" ] && return 0
  done
  return 1
}

is_packaged() { apt-cache show "$1" >/dev/null 2>&1; }

# Selects two packages (50 MB) instead of libclang-dev (240 MB). Prefers the installed version, then the distribution's
# default, then the newest version whose headers are packaged.
libclang_packages() {
  local version
  for version in $(installed_libclang) \
    $(apt-cache depends libclang1 2>/dev/null | sed -n 's/.*Depends: libclang1-\([0-9]*\)$/\1/p') \
    $(apt-cache pkgnames libclang1- 2>/dev/null | sed -n 's/^libclang1-\([0-9]*\)$/\1/p' | sort -rn); do
    if is_packaged "libclang1-$version" && is_packaged "libclang-common-$version-dev"; then
      echo "libclang1-$version libclang-common-$version-dev"
      return
    fi
  done
  echo libclang-dev
}

# Sets `required`, `wanted` and `missing` (their union) to the Debian packages that this machine lacks.
look() {
  required=() wanted=()
  # A compiler from another source than the distribution does not bring these.
  [ -f /usr/include/stdio.h ] || ! have apt-get || required+=(libc6-dev)
  have ar && have strip || required+=(binutils)
  have make || required+=(make)
  # Unquoted on purpose: one word per package.
  # shellcheck disable=SC2207
  libclang_is_whole || required+=($(libclang_packages))
  [ "$for_tests" = 0 ] || have escript || required+=(erlang-base)
  [ "$for_tests" = 0 ] || have strace || required+=(strace)
  [ "$for_brokers" = 0 ] || pkg-config --exists openssl 2>/dev/null || required+=(pkg-config libssl-dev)
  [ "$for_package" = 0 ] || have dpkg-shlibdeps || required+=(dpkg-dev)
  [ "$for_all_tests$for_lint" = 00 ] || have shellcheck || required+=(shellcheck)
  [ "$for_all_tests$for_servers" = 00 ] || have git || required+=(git)
  if [ "$for_servers" = 1 ]; then
    for server in nats-server rabbitmq-server redis-server; do
      PATH=$PATH:/usr/sbin have "$server" || required+=("$server")
    done
    PATH=$PATH:/usr/sbin have mkfs.xfs || required+=(xfsprogs)
  fi
  [ "$for_servers$for_tests$for_clients" = 000 ] || PATH=$PATH:/usr/sbin have haproxy || required+=(haproxy)
  if [ "$for_servers$for_tests$for_clients$for_checks$for_lint$for_hosts" != 000000 ]; then
    have curl || required+=(curl ca-certificates)
    have jq || required+=(jq)
  fi
  if [ "$for_peers" = 1 ]; then
    have redis-server && have redis-cli || required+=(redis-server redis-tools)
    have initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || required+=(postgresql)
  fi
  if [ "$for_clients" = 1 ]; then
    have chromium || required+=(chromium)
    have faketime || required+=(faketime)
    have openssl || required+=(openssl)
    have webhook || required+=(webhook)
    have ssh || required+=(openssh-client)
    PATH=$PATH:/usr/sbin have dropbear || required+=(dropbear-bin)
    compgen -G '/usr/lib/*/libnss_wrapper.so' >/dev/null || required+=(libnss-wrapper)
    # The package apache2 would also start a system service.
    PATH=$PATH:/usr/sbin have apache2 || required+=(apache2-bin)
    compgen -G '/usr/lib/apache2/modules/libphp*.so' >/dev/null || required+=(libapache2-mod-php)
  fi
  if [ "$for_hosts" = 1 ]; then
    # PROGRAM:PACKAGE, or one name for both.
    for tool in qemu-system-x86_64:qemu-system-x86 qemu-x86_64:qemu-user qemu-img:qemu-utils mke2fs:e2fsprogs \
      ssh:openssh-client buildah debootstrap git openssl; do
      PATH=$PATH:/usr/sbin have "${tool%:*}" || required+=("${tool#*:}")
    done
  fi
  [ "$for_tests" = 0 ] || { have prometheus && have promtool; } || required+=(prometheus)
  [ "$for_demo" = 0 ] || have curl || wanted+=(curl)
  [ "$for_demo" = 0 ] || have openssl || wanted+=(openssl)
  missing=("${required[@]}" "${wanted[@]}")
}

# Sets `root` to "env" (already root), "sudo", or "" (cannot install). Only required packages justify a password prompt.
find_rights() {
  if ! have apt-get; then
    root=''
  elif [ "$(id -u)" = 0 ]; then
    root='env'
  elif have sudo && { sudo -n true 2>/dev/null || { [ ${#required[@]} -gt 0 ] && [ -t 0 ]; }; }; then
    root='sudo'
  else
    root=''
  fi
}

apt() {
  local log status=0
  log=$(mktemp)
  "$root" env DEBIAN_FRONTEND=noninteractive apt-get -y -qq -o Acquire::Retries=3 -o DPkg::Lock::Timeout=300 "$@" \
    </dev/null >"$log" 2>&1 || status=$?
  [ "$status" = 0 ] || cat "$log" >&2
  rm -f "$log"
  return "$status"
}

install_packages() {
  [ "$root" != sudo ] || sudo -v   # prompt for the password before the output is redirected to a log
  say "updating the apt package lists"
  apt update || say "some package lists could not be updated; continuing with the existing ones"
  look   # updated lists may offer a better libclang version
  say "installing with apt: ${missing[*]}"
  apt install --no-install-recommends "${missing[@]}" || die "apt could not install them (see above)"
}

check_compilers

look
if [ ${#missing[@]} -gt 0 ]; then
  find_rights
  if [ -n "$root" ]; then
    install_packages
    look
    [ ${#required[@]} = 0 ] || die "still missing after the installation: ${required[*]}"
  elif [ ${#required[@]} -gt 0 ] && have apt-get; then
    die "cannot install without root or sudo; ask an administrator for: apt-get install ${missing[*]}"
  elif [ ${#required[@]} -gt 0 ]; then
    die "apt-get is not available; install the equivalents of these Debian packages: ${missing[*]}"
  else
    say "the demo's example requests need these missing packages: ${wanted[*]}"
  fi
fi

if [ "$for_checks" = 1 ] && ! { cargo fmt --version && cargo clippy --version; } >/dev/null 2>&1; then
  have rustup || die "rustfmt or clippy is missing, and there is no rustup to add them"
  say "adding rustfmt and clippy with rustup"
  rustup --quiet component add rustfmt clippy || die "rustup could not add rustfmt and clippy"
fi

if [ "$for_hosts" = 1 ]; then
  have micromamba || have kube-apiserver || die "Debian has no Kubernetes API server: install micromamba, which downloads one"
  { getconf GNU_LIBC_VERSION; echo 'glibc 2.36'; } | sort --version-sort --check=quiet ||
    die "the guest runs Debian 12, and cannot run a binary that links this machine's newer glibc"
fi

if [ "$for_peers" = 1 ]; then
  scripts/restate.sh || say "Restate could not be installed (see above); the benchmark will skip it"
fi

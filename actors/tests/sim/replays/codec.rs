//! A program's own segment codec, and a node that lacks it.

use ankusa_actors::archive::{ArchiveError, Fetched, LocalSearch, NodeFilter, VerifyReport};
use ankusa_actors::history::{HistoryQuery, PayloadPage};
use ankusa_actors::model::archive::{Codec, Codecs, Raw, SegmentRow};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::ids::HookId;
use serde_json::json;
use tokio::sync::watch;

use super::{OLD, PLAIN, World, bodies, body, counts};
use crate::common::codec::{REVERSED, Reversed};
use crate::common::secs;

impl World {
    /// A world with a raw segment of two hooks, and then a reversed one of three. Also returns the bodies and their ids.
    async fn with_both_codecs() -> (Self, Vec<String>, Vec<HookId>) {
        let (mut world, hooks) = (Self::new().await, bodies("archived", 5));
        world.archive("b", &hooks[..2]).await;
        world.restart_with(Codecs::default().writing(REVERSED).unwrap()).await;
        world.archive("b", &hooks[2..]).await;

        let mut ids: Vec<_> =
            world.sinks[PLAIN].deliveries().iter().map(|it| it.envelope.id).collect();
        ids.sort();
        (world, hooks, ids)
    }

    /// Another node with an empty catalogue, on the same bucket.
    async fn beside(&self, codecs: Codecs) -> Self {
        Self::with(|bench| {
            let mut archive = self.bench.options.archive.clone().unwrap();
            archive.config.node = "other".to_owned();
            bench.options.archive = Some(archive);
            bench.options.read_ahead = bench.options.archive.clone();
            bench.options.codecs = codecs;
            bench.clock = self.bench.clock.clone();
        })
        .await
    }

    async fn restart_with(&mut self, codecs: Codecs) {
        self.bench.options.codecs = codecs;
        self.restart().await;
    }

    async fn fetch(&self, id: HookId) -> Result<String, ArchiveError> {
        let fetched = self.node().addresses().archive.fetch(id, LocalSearch::Nearby).await?;
        let Fetched::Found(hook) = fetched else { panic!("{fetched:?}") };
        Ok(body(&hook.envelope))
    }

    /// The sorted bodies that a search finds, and the reasons for its unreadable ranges.
    async fn search(&self) -> (Vec<String>, Vec<String>) {
        let page = self.admin().search_payloads(HistoryQuery::default(), None, None, 100).await;
        let PayloadPage { hooks, unreadable, .. } = page.unwrap();
        let mut found: Vec<_> = hooks.iter().map(|(_, hook)| body(hook)).collect();
        found.sort();
        (found, unreadable.into_iter().map(|range| range.reason).collect())
    }

    async fn verify(&self) -> VerifyReport {
        let report = watch::Sender::default();
        self.node().addresses().archive.archive().unwrap().verify(None, &report).await.unwrap();
        report.borrow().clone()
    }

    /// Reconciles, and returns the codec of each catalogue row.
    async fn reconcile(&self) -> Vec<Option<String>> {
        let (handle, report) = (&self.node().addresses().archive, watch::Sender::default());
        handle.archive().unwrap().reconcile(handle, &NodeFilter::All, &report).await.unwrap();
        let rows = self.bench.disk.rows(Cf::Archive).into_iter();
        rows.filter_map(|(_, row)| SegmentRow::decode(&row).ok()).map(|row| row.codec).collect()
    }

    /// Asserts that a fetch, a search, a verification and a replay each read all hooks.
    async fn assert_reads(&self, hooks: &[String], ids: &[HookId]) {
        for (hook, id) in hooks.iter().zip(ids) {
            assert_eq!(&self.fetch(*id).await.unwrap(), hook);
        }
        assert_eq!(self.search().await, (hooks.to_vec(), Vec::new()));
        let report = self.verify().await;
        assert_eq!((report.hooks, report.bad), (5, Vec::new()));

        let job = self.run(&json!({"kind": "archive", "from": 0, "to": self.now_ms()})).await;
        assert_eq!(self.replayed(PLAIN, job["id"].as_str().unwrap()), hooks, "{job}");
    }

    /// Asserts that each reader returns the raw hooks, and reports the others with `message`.
    async fn assert_lacks_codec(&self, hooks: &[String], ids: &[HookId], message: &str) {
        let error = self.fetch(ids[3]).await.unwrap_err();
        assert!(error.is_unknown_codec() && error.to_string().ends_with(message), "{error}");
        assert_eq!(self.search().await, (hooks[..2].to_vec(), vec![error.to_string()]));
        let reasons: Vec<_> = self.verify().await.bad.into_iter().map(|bad| bad.reason).collect();
        assert_eq!(reasons, ["unknown_codec"]);

        let job = self.run(&json!({"kind": "archive", "from": 0, "to": self.now_ms()})).await;
        assert_eq!((counts(&job), &job["skipped_by"]), ([2, 3, 4, 0], &json!({"unreadable": 3})));
        assert_eq!(job["error"], format!("skipped an unreadable segment: {error}"));
    }
}

#[tokio::test(start_paused = true)]
async fn every_reader_takes_a_second_codec_from_the_row_or_the_header() {
    let (world, hooks, ids) = World::with_both_codecs().await;
    let segments = world.blob.objects().into_iter().filter(|(key, _)| key.ends_with(".seg"));
    assert_eq!(segments.map(|(_, object)| object[7]).collect::<Vec<_>>(), [1, 7]);
    let names = [Raw.name(), REVERSED.name()].map(|name| Some(name.to_owned()));
    assert_eq!(world.reconcile().await, names);
    world.assert_reads(&hooks, &ids).await;

    let other = world.beside(Codecs::default().reading(REVERSED).unwrap()).await;
    assert_eq!(other.fetch(ids[3]).await.unwrap(), hooks[3]);
    assert_eq!(other.reconcile().await, names);
    other.assert_reads(&hooks, &ids).await;
}

#[tokio::test(start_paused = true)]
async fn an_unknown_codec_is_reported_and_its_hooks_return_with_the_codec() {
    let (mut world, hooks, ids) = World::with_both_codecs().await;
    world.restart_with(Codecs::default()).await;
    let by_name =
        r#"unknown_codec: only a program with the codec "Test.Reversed" can read this segment"#;
    world.assert_lacks_codec(&hooks, &ids, by_name).await;

    // Without the writer's row, only the id is known.
    let mut other = world.beside(Codecs::default()).await;
    assert!(other.fetch(ids[3]).await.unwrap_err().is_unknown_codec());
    assert_eq!(other.reconcile().await, [Some(Raw.name().to_owned()), None]);
    other.assert_lacks_codec(&hooks, &ids, "the codec of id 7 can read this segment").await;

    other.restart_with(Codecs::default().reading(REVERSED).unwrap()).await;
    assert_eq!(other.fetch(ids[3]).await.unwrap(), hooks[3]);
    assert_eq!(other.search().await, (hooks, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_segment_counts_as_corrupt_only_for_a_node_with_its_codec() {
    let (mut world, ..) = World::with_both_codecs().await;
    let key = world.blob.keys().into_iter().rfind(|key| key.ends_with(".seg")).unwrap();
    let mut flipped = world.blob.objects()[&key].to_vec();
    flipped[40] ^= 1;
    world.blob.plant(&key, flipped);

    let everything = json!({"kind": "archive", "from": 0, "to": world.now_ms()});
    assert_eq!(world.run(&everything).await["skipped_by"], json!({"corrupt_segment": 1}));
    world.restart_with(Codecs::default()).await;
    let everything = json!({"kind": "archive", "from": 0, "to": world.now_ms()});
    assert_eq!(world.run(&everything).await["skipped_by"], json!({"unreadable": 3}));
}

#[tokio::test(start_paused = true)]
async fn a_codec_that_does_not_decode_its_frames_archives_nothing() {
    let faulty = Codecs::default().writing(Reversed { is_faulty: true }).unwrap();
    let (world, hooks) = (World::with(|bench| bench.options.codecs = faulty).await, bodies("a", 2));
    world.send("b", OLD, &hooks, 201).await;
    secs(10).await;

    let error = world.node().addresses().archive.status().last_error.unwrap();
    assert!(error.contains("does not decode its own frames"), "{error}");
    assert!(!world.blob.keys().iter().any(|key| key.ends_with(".seg")));
    assert_eq!(world.search().await, (hooks, Vec::new()));
}

use super::send::Sender;
use super::*;
use crate::limits::{OTLP_BATCH_MAX, OTLP_INTERVAL, OTLP_PAUSE};
use opentelemetry::trace::{Tracer, TracerProvider};
use opentelemetry_sdk::error::OTelSdkError;
use proptest::prelude::*;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// How a collector treats a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Manner {
    Takes,
    Refuses,
    Hangs,
}

/// A fake collector whose behaviour can be changed.
#[derive(Clone, Debug)]
struct Collector(Arc<Mutex<(Manner, Vec<Vec<SpanData>>)>>);

impl Collector {
    fn that(manner: Manner) -> Collector {
        Collector(Arc::new(Mutex::new((manner, Vec::new()))))
    }

    fn lock(&self) -> MutexGuard<'_, (Manner, Vec<Vec<SpanData>>)> {
        self.0.lock().unwrap()
    }

    /// Sizes of the accepted batches.
    fn taken(&self) -> Vec<usize> {
        self.lock().1.iter().map(Vec::len).collect()
    }
}

impl opentelemetry_sdk::trace::SpanExporter for Collector {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let manner = self.lock().0;
        match manner {
            Manner::Takes => {
                self.lock().1.push(batch);
                Ok(())
            }
            Manner::Refuses => Err(OTelSdkError::InternalFailure("refused".into())),
            Manner::Hangs => std::future::pending().await,
        }
    }
}

/// A queue with a sender and a fake collector.
struct Fixture {
    provider: SdkTracerProvider,
    metrics: SpanMetrics,
    closing: CancellationToken,
    collector: Collector,
    sender: Option<Sender<Collector>>,
}

impl Fixture {
    fn new(manner: Manner) -> Fixture {
        let metrics = SpanMetrics::default();
        let (queue, spans) = queue(OTLP_QUEUE_MAX, metrics.clone());
        let closing = CancellationToken::new();
        let collector = Collector::that(manner);
        let sender = Sender::new(spans, collector.clone(), metrics.clone(), closing.clone());
        Fixture {
            provider: SdkTracerProvider::builder()
                .with_span_processor(queue)
                .build(),
            metrics,
            closing,
            collector,
            sender: Some(sender),
        }
    }

    fn end(&self, spans: usize) {
        let tracer = self.provider.tracer("test");
        for _ in 0..spans {
            drop(tracer.start("span"));
        }
    }

    /// Starts sending.
    fn run(&mut self) -> JoinHandle<()> {
        tokio::spawn(self.sender.take().unwrap().run())
    }
}

#[tokio::test(start_paused = true)]
async fn spans_are_sent_in_batches_and_the_rest_on_close() {
    let mut fixture = Fixture::new(Manner::Takes);
    fixture.end(2 * OTLP_BATCH_MAX + 7);
    fixture.closing.cancel();
    fixture.run().await.unwrap();
    assert_eq!(
        fixture.collector.taken(),
        [OTLP_BATCH_MAX, OTLP_BATCH_MAX, 7]
    );
    assert_eq!(
        fixture.metrics.counts(),
        [2 * OTLP_BATCH_MAX as u64 + 7, 0, 0]
    );
    // Spans that end after closing are counted as dropped.
    fixture.end(1);
    assert_eq!(fixture.metrics.counts()[2], 1);
}

#[tokio::test(start_paused = true)]
async fn a_partial_batch_is_sent_after_the_interval() {
    let mut fixture = Fixture::new(Manner::Takes);
    let running = fixture.run();
    fixture.end(3);
    sleep(OTLP_INTERVAL / 2).await;
    fixture.end(2);
    assert_eq!(fixture.collector.taken(), [0; 0]);
    sleep(OTLP_INTERVAL).await;
    assert_eq!(fixture.collector.taken(), [5]);
    running.abort();
}

#[tokio::test(start_paused = true)]
async fn a_collector_that_never_answers_loses_spans_but_delays_nothing() {
    let mut fixture = Fixture::new(Manner::Hangs);
    let begun = Instant::now();
    fixture.end(OTLP_QUEUE_MAX + 9);
    assert_eq!(fixture.metrics.counts(), [0, 0, 9]);
    let running = fixture.run();
    sleep(OTLP_EXPORT_WITHIN / 2).await;
    // One batch is in flight, which leaves room for as many spans.
    fixture.end(OTLP_BATCH_MAX + 2);
    assert_eq!(fixture.metrics.counts(), [0, 0, 11]);
    sleep(OTLP_EXPORT_WITHIN / 2 + OTLP_PAUSE / 2).await;
    let batch = OTLP_BATCH_MAX as u64;
    assert_eq!(fixture.metrics.counts(), [0, batch, 11]);
    // The collector answers again, and the rest arrives.
    fixture.collector.lock().0 = Manner::Takes;
    fixture.closing.cancel();
    running.await.unwrap();
    let rest = OTLP_QUEUE_MAX as u64;
    assert_eq!(fixture.metrics.counts(), [rest, batch, 11]);
    assert!(begun.elapsed() < OTLP_EXPORT_WITHIN + OTLP_PAUSE);
}

#[tokio::test(start_paused = true)]
async fn after_a_refusal_the_next_batch_is_delayed() {
    let mut fixture = Fixture::new(Manner::Refuses);
    fixture.end(OTLP_BATCH_MAX + 1);
    let running = fixture.run();
    sleep(OTLP_PAUSE / 2).await;
    assert_eq!(fixture.metrics.counts(), [0, OTLP_BATCH_MAX as u64, 0]);
    fixture.collector.lock().0 = Manner::Takes;
    sleep(OTLP_PAUSE + OTLP_INTERVAL).await;
    assert_eq!(fixture.metrics.counts(), [1, OTLP_BATCH_MAX as u64, 0]);
    running.abort();
}

#[tokio::test(start_paused = true)]
async fn received_calls_are_server_spans() {
    let mut fixture = Fixture::new(Manner::Takes);
    let tracer = fixture.provider.tracer("test");
    drop(tracer.start(RECEIVE));
    drop(tracer.start("batch"));
    fixture.closing.cancel();
    fixture.run().await.unwrap();
    let taken = fixture.collector.lock().1.concat();
    let kinds: Vec<_> = taken.into_iter().map(|span| span.span_kind).collect();
    assert_eq!(kinds, [SpanKind::Server, SpanKind::Internal]);
}

#[derive(Clone, Copy, Debug)]
enum Act {
    End(usize),
    Wait(u64),
    Become(Manner),
}

fn act() -> impl Strategy<Value = Act> {
    let manner = prop::sample::select(vec![Manner::Takes, Manner::Refuses, Manner::Hangs]);
    prop_oneof![
        (0..2 * OTLP_BATCH_MAX).prop_map(Act::End),
        (0..7_000u64).prop_map(Act::Wait),
        manner.prop_map(Act::Become),
    ]
}

/// Returns the number of spans ended, their counts by outcome, and the accepted batches.
async fn play(acts: &[Act]) -> (u64, [u64; 3], Vec<usize>) {
    let mut fixture = Fixture::new(Manner::Takes);
    let running = fixture.run();
    let mut ended = 0;
    for act in acts {
        match act {
            Act::End(spans) => {
                fixture.end(*spans);
                ended += *spans as u64;
            }
            Act::Wait(ms) => sleep(Duration::from_millis(*ms)).await,
            Act::Become(manner) => fixture.collector.lock().0 = *manner,
        }
    }
    fixture.closing.cancel();
    running.await.unwrap();
    (ended, fixture.metrics.counts(), fixture.collector.taken())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_span_is_counted_once(acts in prop::collection::vec(act(), 0..24)) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        let (ended, counts, taken) = runtime.block_on(play(&acts));
        prop_assert_eq!(counts.iter().sum::<u64>(), ended);
        prop_assert_eq!(taken.iter().sum::<usize>() as u64, counts[0]);
        prop_assert!(taken.iter().all(|batch| (1..=OTLP_BATCH_MAX).contains(batch)));
    }
}

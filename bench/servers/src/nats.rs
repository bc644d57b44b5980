//! NATS: three servers with JetStream. Each client connects to the leader of what it uses.

use std::ops::Range;
use std::time::Duration;

use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, PullConsumer, pull, push};
use async_nats::jetstream::stream::{self, ClusterInfo, StorageType};
use async_nats::jetstream::{self, Context, kv};
use futures_util::{StreamExt, TryStreamExt};

use crate::blocking::{Blocking, complete};
use crate::queues::{BATCH, PULL_WAIT, Pull, Queue, number};
use crate::workloads::{
    Delivery, KEYS, LIMIT, LOCK_RETRY, Result, System, Worker, eventually, key, timed, value, verify, worker,
};

async fn connect(place: &str) -> Result<Context> {
    let mut context = jetstream::new(async_nats::connect(place).await?);
    context.set_timeout(LIMIT);
    Ok(context)
}

/// Creates a stream, and returns the places with its leader first.
fn create(places: &[String], create: impl AsyncFn(&Context) -> Result<stream::Info>) -> Result<Vec<String>> {
    eventually(|| {
        let info = Blocking::new(connect(&places[0]))?.run(async |context| {
            // Servers without a leader do not answer.
            context.set_timeout(Duration::from_secs(1));
            create(context).await
        })?;
        let mut places = places.to_vec();
        places.rotate_left(leader(&info.cluster)?);
        Ok(places)
    })
}

/// The index of the server that leads a stream or consumer. The servers are named n0, n1 and n2.
fn leader(cluster: &Option<ClusterInfo>) -> Result<usize> {
    let name = cluster.as_ref().and_then(|cluster| cluster.leader.as_deref()).ok_or("NATS has no leader")?;
    Ok(name.trim_start_matches('n').parse()?)
}

/// A key-value bucket with three replicas in memory.
pub struct Nats {
    /// The bucket's leader comes first.
    places: Vec<String>,
}

impl Nats {
    pub fn new(places: &[String]) -> Result<Nats> {
        let config =
            kv::Config { bucket: "bench".into(), num_replicas: 3, storage: StorageType::Memory, ..Default::default() };
        let bucket = async |context: &Context| Ok(context.create_key_value(config.clone()).await?.status().await?.info);
        Ok(Nats { places: create(places, bucket)? })
    }

    async fn bucket(&self, server: usize) -> Result<kv::Store> {
        Ok(connect(&self.places[server]).await?.get_key_value("bench").await?)
    }
}

impl System for Nats {
    fn see(&self) -> Result<Delivery<'_>> {
        let watch = async |server| -> Result<_> { Ok(self.bucket(server).await?.watch("key").await?) };
        let mut clients = Blocking::new(async { Ok((self.bucket(0).await?, [watch(1).await?, watch(2).await?])) })?;
        Ok(timed(move |turn| {
            clients.run(async |(writer, watches)| {
                writer.put("key", value(turn).to_vec().into()).await?;
                for watch in watches {
                    verify(turn, &watch.try_next().await?.ok_or("a watch has ended")?.value)?;
                }
                Ok(())
            })
        }))
    }

    fn put(&self) -> Result<Worker<'_>> {
        let bucket = Blocking::new(async { self.bucket(0).await.map(std::sync::Arc::new) })?;
        Ok(bucket.pipeline(|bucket, turn| {
            let bucket = bucket.clone();
            async move { Ok(bucket.put(key(turn % KEYS), value(turn).to_vec().into()).await.map(drop)?) }
        }))
    }

    /// An empty value is a free lock. A client remembers the revision of its release, so an uncontended lock takes two requests.
    fn lock(&self, _client: usize) -> Result<Worker<'_>> {
        let (mut bucket, mut free) = (Blocking::new(self.bucket(0))?, 0);
        Ok(worker(move |_| {
            bucket.run(async |bucket| {
                let held = loop {
                    if let Some(held) = swap(bucket, "held", free).await? {
                        break held;
                    }
                    free = loop {
                        match bucket.entry("lock").await? {
                            Some(entry) if entry.value.is_empty() => break entry.revision,
                            _ => tokio::time::sleep(LOCK_RETRY).await,
                        }
                    };
                };
                free = loop {
                    if let Some(free) = swap(bucket, "", held).await? {
                        break free;
                    }
                };
                Ok(1)
            })
        }))
    }
}

/// Sets the lock's value if it has that revision, and returns the new one. NATS also refuses while it counts an earlier write as in
/// flight, even an acknowledged one, and the crate has no error kind for that.
async fn swap(bucket: &kv::Store, value: &'static str, revision: u64) -> Result<Option<u64>> {
    match bucket.update("lock", value.into(), revision).await {
        Err(error) if error.to_string().contains("wrong last") => Ok(None),
        swapped => Ok(Some(swapped?)),
    }
}

/// A stream with three replicas on disk, as a queue. Like the other systems, it retains acknowledged jobs.
pub struct JetStream {
    places: Vec<String>,
    leader: String,
    writer: Blocking<Context>,
}

impl JetStream {
    pub fn new(places: &[String]) -> Result<JetStream> {
        let config = stream::Config { name: "jobs".into(), num_replicas: 3, ..Default::default() };
        let stream = async |context: &Context| Ok(context.create_stream(config.clone()).await?.get_info().await?);
        let leader = create(places, stream)?.remove(0);
        Ok(JetStream { places: places.to_vec(), writer: Blocking::new(connect(&leader))?, leader })
    }
}

async fn group(context: &Context) -> Result<PullConsumer> {
    Ok(context.get_consumer_from_stream("workers", "jobs").await?)
}

impl Queue for JetStream {
    fn produce(&mut self, jobs: Range<u64>) -> Result<()> {
        self.writer.run(async |context| {
            let publish = async |job| Ok(context.publish("jobs", value(job).to_vec().into()).await?.await.map(drop)?);
            complete(BATCH as usize, jobs.map(publish)).await
        })
    }

    fn consumers(&mut self) -> Result<Vec<Pull>> {
        let config = pull::Config { durable_name: Some("workers".into()), max_ack_pending: -1, ..Default::default() };
        let leader = self.writer.run(async |context| {
            leader(&context.create_consumer_on_stream(config, "jobs").await?.cached_info().cluster)
        })?;
        let consumer = |_| -> Result<Pull> {
            let mut group = Blocking::new(async { group(&connect(&self.places[leader]).await?).await })?;
            Ok(Box::new(move || {
                group.run(async |group| {
                    let mut jobs = group.batch().max_messages(BATCH as usize).expires(PULL_WAIT).messages().await?;
                    let mut numbers = Vec::new();
                    while let Some(job) = jobs.try_next().await? {
                        numbers.push(number(&job.payload)?);
                        job.ack().await?;
                    }
                    Ok(numbers)
                })
            }))
        };
        (0..3).map(consumer).collect()
    }

    fn is_acknowledged(&mut self) -> Result<bool> {
        let info = self.writer.run(async |context| Ok(group(context).await?.cached_info().clone()))?;
        Ok(info.num_pending == 0 && info.num_ack_pending == 0)
    }

    fn deliver(&mut self) -> Result<Delivery<'_>> {
        let config = push::Config {
            name: Some("reader".into()),
            deliver_subject: "delivered".into(),
            deliver_policy: DeliverPolicy::New,
            ack_policy: AckPolicy::None,
            num_replicas: 1,
            memory_storage: true,
            ..Default::default()
        };
        let mut client = Blocking::new(async {
            let client = async_nats::connect(&self.leader).await?;
            let reader = client.subscribe("delivered").await?;
            client.flush().await?;
            Ok((client, reader))
        })?;
        // NATS places a consumer on a random replica. The leader is the first to learn of a commit.
        eventually(|| {
            self.writer.run(async |context| {
                let reader = context.create_consumer_on_stream(config.clone(), "jobs").await?;
                if self.places[leader(&reader.cached_info().cluster)?] == self.leader {
                    return Ok(());
                }
                context.delete_consumer_from_stream("reader", "jobs").await?;
                Err("NATS placed no reader on the stream's leader".into())
            })
        })?;
        Ok(timed(move |turn| {
            client.run(async |(writer, reader)| {
                writer.publish("jobs", value(turn).to_vec().into()).await?;
                verify(turn, &reader.next().await.ok_or("the subscription has ended")?.payload)
            })
        }))
    }
}

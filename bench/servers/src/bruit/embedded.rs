//! Directs workloads that run inside the members. Control messages are not timed, except in a queue's throughput.

use std::ops::Range;
use std::thread;
use std::time::{Duration, SystemTime};

use super::Places;
use super::control::{Control, LogRole, Role};
use crate::queues::{Pull, Queue};
use crate::workloads::{Delivery, Result, System, Worker};

pub struct Embedded<'a>(Places<'a>);

impl Embedded<'_> {
    pub fn new(places: &[String]) -> Result<Embedded<'_>> {
        Places::parse(places).map(Embedded)
    }

    fn connect(&self, member: usize, role: Role) -> Result<Control> {
        let mut control = Control::begin(self.0.controls[member % self.0.controls.len()], role)?;
        control.receive().map(|()| control)
    }

    fn connect_all(&self, role: Role) -> Result<Vec<Control>> {
        let mut all =
            self.0.controls.iter().map(|address| Control::begin(address, role)).collect::<Result<Vec<_>>>()?;
        all.iter_mut().try_for_each(Control::receive::<()>).map(|()| all)
    }

    fn worker(&self, member: usize, role: Role) -> Result<Worker<'_>> {
        let mut control = self.connect(member, role)?;
        Ok(Box::new(move |time| control.call(&time)))
    }
}

/// Members report their times after this many values, so that one's report does not delay another's delivery.
const SERIES: u64 = 100;

/// Returns the time from each write until both readers had the value.
fn see_series(numbers: &Range<u64>, writer: &mut Control, readers: &mut [Control; 2]) -> Result<Vec<Duration>> {
    readers.iter_mut().try_for_each(|reader| reader.send(numbers))?;
    let [written, one, other]: [Vec<SystemTime>; 3] =
        [writer.call(numbers)?, readers[0].receive()?, readers[1].receive()?];
    (0..written.len()).map(|i| Ok(one[i].max(other[i]).duration_since(written[i])?)).collect()
}

impl System for Embedded<'_> {
    fn see(&self) -> Result<Delivery<'_>> {
        self.connect_all(Role::OpenCollections)?;
        let mut writer = self.connect(0, Role::Write)?;
        let mut readers = [self.connect(1, Role::Watch)?, self.connect(2, Role::Watch)?];
        let mut series = Vec::new();
        Ok(Box::new(move |turn| {
            if turn % SERIES == 0 {
                series = see_series(&(turn..turn + SERIES), &mut writer, &mut readers)?;
            }
            Ok(series[(turn % SERIES) as usize])
        }))
    }

    fn put(&self) -> Result<Worker<'_>> {
        self.connect_all(Role::OpenCollections)?;
        self.worker(0, Role::Put)
    }

    fn add(&self, member: usize) -> Result<Worker<'_>> {
        self.connect_all(Role::OpenCollections)?;
        self.worker(member, Role::Add)
    }

    fn sum(&self, member: usize) -> Result<u64> {
        self.connect(member, Role::Sum)?.call(&())
    }

    fn lock(&self, client: usize) -> Result<Worker<'_>> {
        self.worker(client, Role::Lock)
    }

    fn append(&self, batch: u64) -> Result<Worker<'_>> {
        self.connect_all(Role::Log(LogRole::Open))?;
        self.worker(0, Role::Log(LogRole::Append(batch)))
    }
}

/// The log as a queue.
pub struct Replicas<'a> {
    members: Embedded<'a>,
    producer: Control,
    lags: Vec<Control>,
}

impl Replicas<'_> {
    pub fn new(places: &[String]) -> Result<Replicas<'_>> {
        let members = Embedded::new(places)?;
        members.connect_all(Role::Log(LogRole::Open))?;
        Ok(Replicas {
            producer: members.connect(0, Role::Log(LogRole::Produce))?,
            lags: members.connect_all(Role::Log(LogRole::Lag))?,
            members,
        })
    }
}

impl Queue for Replicas<'_> {
    fn produce(&mut self, jobs: Range<u64>) -> Result<()> {
        self.producer.call(&jobs)
    }

    fn consumers(&mut self) -> Result<Vec<Pull>> {
        let consumer = |mut control: Control| -> Pull { Box::new(move || control.call(&())) };
        Ok(self.members.connect_all(Role::Log(LogRole::Pull))?.into_iter().map(consumer).collect())
    }

    fn is_acknowledged(&mut self) -> Result<bool> {
        let mut finished = 0;
        for member in &mut self.lags {
            finished += usize::from(member.call::<Vec<u64>>(&())? == [0]);
        }
        Ok(finished >= 2)
    }

    /// The members take turns, because one of them is the sequencer. The reader is at the member after the writer.
    fn deliver(&mut self) -> Result<Delivery<'_>> {
        let mut writers = self.members.connect_all(Role::Log(LogRole::Publish))?;
        let mut readers = self.members.connect_all(Role::Log(LogRole::Read))?;
        Ok(Box::new(move |turn| {
            writers.rotate_left(1);
            readers.rotate_left(1);
            // The log starts with events of number 0.
            readers[1].send(&(turn + 1))?;
            // The reader must be asleep in bruit by the time of the append.
            thread::sleep(Duration::from_micros(200));
            writers[0].send(&(turn + 1))?;
            Ok(readers[1].receive::<SystemTime>()?.duration_since(writers[0].receive()?)?)
        }))
    }
}

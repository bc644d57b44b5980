//! A client alone, with the replies that a voter could give it.

use bruit_proto::consensus::client::Client;
use bruit_proto::consensus::group::{Cx, Say};
use bruit_proto::consensus::mutants::Rules;
use bruit_proto::id::{NodeName, RunId};
use bruit_proto::outbox::Agreed;
use bruit_proto::rng::Rng;
use bruit_proto::time::{Duration, Instant};
use bruit_proto::wire::agreement::{Answer, Reply, Request, Standing};

use super::world::{TIMING, bytes};

const TICKET: u64 = 5;

struct Talk {
    now: Instant,
    client: Client,
    events: Vec<Agreed>,
}

impl Talk {
    fn run(number: u64) -> RunId {
        RunId::new(number).unwrap()
    }

    /// What the client asks after that time.
    fn request(&mut self, after: Duration) -> Request {
        self.now = self.now + after;
        let (mut rng, mut out) = (Rng::new(1), Vec::new());
        let mut cx = Cx { now: self.now, clock: 0, rng: &mut rng, timing: TIMING, out: &mut out };
        self.client.flush(&mut cx, &mut self.events);
        match out.pop() {
            Some((_, Say::Request(request))) => request,
            other => panic!("no request, but {other:?}"),
        }
    }

    fn reply(&mut self, to: &Request, answers: Vec<(u64, Answer)>, claims: Vec<(u64, Standing)>) {
        self.now = self.now + Duration::from_millis(1);
        let reply = Reply {
            client: Talk::run(1),
            leader: Talk::run(2),
            stamp: to.stamp,
            session: to.session,
            is_open: to.session == TICKET,
            ticket: TICKET,
            lease: 2_000,
            generation: 1,
            commands: 2,
            answers,
            claims,
            news: Vec::new(),
            blockers: Vec::new(),
            found: Vec::new(),
            has_ephemerals: false,
            is_committing: false,
        };
        self.client.on_reply(self.now, reply.leader, reply, &mut self.events);
    }
}

/// A renewal through another voter was faster than the request with the claim. So the leader did not know the claim.
#[test]
fn an_answer_from_before_a_claim_does_not_end_it() {
    let client = Client::new(Talk::run(1), NodeName::new("a").unwrap(), Rules::default());
    let mut talk = Talk { now: Instant::from_nanos(1_000_000_000), client, events: Vec::new() };
    talk.client.on_voters(talk.now, [2, 3].map(Talk::run).into_iter());
    let claim = talk.client.claim(talk.now, &bytes("x"), 1, 0, true);
    // It gets a ticket, and begins a session.
    for _ in 0..2 {
        let request = talk.request(Duration::from_millis(1));
        talk.reply(&request, Vec::new(), Vec::new());
    }
    let first = talk.request(TIMING.heartbeat * 6);
    assert_eq!(first.acts.len(), 1);
    let renewal = talk.request(TIMING.heartbeat);
    talk.reply(&first, vec![(claim, Answer::Waits)], Vec::new());
    talk.reply(&renewal, Vec::new(), vec![(claim, Standing::Over)]);
    assert_eq!(talk.events, []);
    let renewal = talk.request(Duration::from_secs(1));
    talk.reply(&renewal, Vec::new(), vec![(claim, Standing::Over)]);
    assert_eq!(talk.events, [Agreed::Lost { claim }], "now it is true");
}

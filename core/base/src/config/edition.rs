//! The option `edition`: one switch for the safe defaults that released programs cannot get unasked.
//!
//! An edition is this table and nothing else. Members of different editions share a cluster, an option that is set
//! keeps its value, and other code asks for a [`Behaviour`], never for the edition.

use alloc::format;
use alloc::string::String;

use super::options::{ACCESS, DESCS};
use super::{Config, known_row};

/// The edition of `join`.
pub const LATEST_EDITION: u32 = 2;

/// An option's default, if it applies to a configuration.
type Rule = fn(&Config) -> Option<String>;

/// The options that have another default in edition 2.
const OPTIONS: [(usize, Rule); 6] = [
    (known_row("exact_resume"), |_| Some("true".into())),
    (known_row("str_payloads"), |_| Some("true".into())),
    (known_row("quorum_max_write"), |_| Some("256KiB".into())),
    (known_row("readiness"), |_| Some("joined".into())),
    (known_row("quorum_recovery"), |config| config.has_disk().then(|| "manual".into())),
    (known_row("keyring_file"), |config| config.has_disk().then(|| format!("{}/keyring", config.data_dir))),
];

/// The defaults that are not options. Edition 1 has none of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Behaviour {
    /// `settled` fails on a node that has reached none of its seeds, instead of settling alone.
    pub requires_join: bool,
    /// Opening a collection or a log waits for its first synchronization.
    pub syncs_on_open: bool,
    /// Reads of agreed keys are linearizable.
    pub reads_consistently: bool,
    /// A replica with a disk counts for a wait only after its fsync.
    pub waits_for_disks: bool,
    /// An append at a store waits for a majority of the stores, as at a client.
    pub appends_at_majority: bool,
    /// Opening a log that is open with other options fails.
    pub checks_log_options: bool,
    /// Messages that arrive just after the join wait for their handler.
    pub awaits_handlers: bool,
    /// An unusable `data_dir` fails the start.
    pub requires_data_dir: bool,
    /// A generated name is kept in `data_dir`.
    pub keeps_name: bool,
    /// The durable voters of a new cluster become its stores, if all of them offer that.
    pub offers_stores: bool,
    /// Voters that were killed during their first start found their group again, even with `quorum_recovery = manual`.
    pub repeats_founding: bool,
    /// A member that does not know the voters yet waits for them, unless it knows that there are none.
    pub awaits_voters: bool,
    /// Warnings go to standard error while the program has no handler for them.
    pub warns_on_stderr: bool,
    /// The wait for a new group's first lease is a warning.
    pub warns_of_first_lease: bool,
    /// A call with a timeout of 0 never waits for the voters.
    pub never_blocks_at_zero: bool,
    /// Watches and election observers report that they are cut off from the voters.
    pub reports_stale_views: bool,
    /// A member that has outlived its lease writes its ephemeral keys again.
    pub restores_ephemerals: bool,
    /// Workers are clients of their machine's voter, and move the data of a directory with slots there.
    pub converts_workers: bool,
}

/// The values that the edition has given to [`OPTIONS`]. They are ignored when comparing configurations.
#[derive(Clone, Default)]
pub(super) struct Supplied([Option<String>; OPTIONS.len()]);

impl PartialEq for Supplied {
    fn eq(&self, _: &Supplied) -> bool {
        true
    }
}

impl Config {
    #[doc(hidden)]
    #[inline]
    pub fn behaviour(&self) -> Behaviour {
        self.behaviour_with(None)
    }

    /// The behaviour of one handle, whose own options may name another edition.
    #[doc(hidden)]
    #[inline]
    pub fn behaviour_with(&self, own: Option<&Config>) -> Behaviour {
        let own = own.filter(|own| own.explicit[const { known_row("edition") }] || own.edition > 1);
        let is_new = own.unwrap_or(self).edition >= 2;
        Behaviour {
            requires_join: is_new,
            syncs_on_open: is_new,
            reads_consistently: is_new,
            waits_for_disks: is_new,
            appends_at_majority: is_new,
            checks_log_options: is_new,
            awaits_handlers: is_new,
            requires_data_dir: is_new,
            keeps_name: is_new,
            offers_stores: is_new && self.stores.is_empty() && !self.explicit[const { known_row("stores") }],
            repeats_founding: is_new,
            awaits_voters: is_new,
            warns_on_stderr: is_new,
            warns_of_first_lease: is_new,
            never_blocks_at_zero: is_new,
            reports_stale_views: is_new,
            restores_ephemerals: is_new,
            converts_workers: is_new,
        }
    }

    /// Selects an edition, unless the option is set.
    #[doc(hidden)]
    pub fn imply_edition(&mut self, edition: u32) {
        if !self.explicit[const { known_row("edition") }] {
            self.edition = self.edition.max(edition);
        }
        self.follow_edition();
    }

    /// Gives the unset options the edition's defaults. A directly assigned field is recognised by its value.
    #[doc(hidden)]
    pub fn follow_edition(&mut self) {
        for (at, (row, default)) in OPTIONS.into_iter().enumerate() {
            let (access, released) = (&ACCESS[row], DESCS[row].lan);
            let value = (self.edition >= 2).then(|| default(self)).flatten();
            let before = self.supplied.0[at].as_deref();
            if value.as_deref() != before
                && !self.explicit[row]
                && (access.get)(self) == before.unwrap_or(released)
                && (access.set)(self, value.as_deref().unwrap_or(released)).is_ok()
            {
                self.supplied.0[at] = value;
            }
        }
    }

    fn has_disk(&self) -> bool {
        !self.data_dir.is_empty()
    }
}

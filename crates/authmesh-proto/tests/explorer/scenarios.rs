//! The scenarios of the search, and the controls that disable one rule each.

use authmesh_proto::node::SafetyRule;

use Calls::{OneStep, ThreeSteps, TwoSteps};
use Control::*;
use Kind::{InvalidateKey, InvalidateOtherKey, Revoke, Tag};

/// What a statement invalidates.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// The key.
    InvalidateKey,
    /// Everything that carries the key's tag, which belongs to this channel.
    Tag(usize),
    /// Tokens: a revocation in this channel. It must never be lost.
    Revoke(usize),
    /// Another key of this channel.
    InvalidateOtherKey(usize),
}

impl Kind {
    pub(crate) const fn channel(self) -> usize {
        match self {
            Self::InvalidateKey => 0,
            Self::Tag(channel) | Self::Revoke(channel) | Self::InvalidateOtherKey(channel) => channel,
        }
    }

    pub(crate) const fn invalidates_key(self) -> bool {
        matches!(self, Self::InvalidateKey | Self::Tag(_))
    }
}

/// In how many steps a call happens: sent, executed, delivered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Calls {
    /// All at once. Writes are executed later.
    OneStep,
    /// Its result is delivered later.
    TwoSteps,
    /// It is executed later, too.
    ThreeSteps,
}

/// What may happen, and how often.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    /// The statements, in the order in which they are made. The source is written before each.
    pub(crate) statements: &'static [Kind],
    pub(crate) fills: usize,
    /// One failover that loses any number of the newest log entries.
    pub(crate) failover: bool,
    /// The failover comes soon after a commit, so that nodes recommit their completed invalidations.
    pub(crate) fails_over_soon: bool,
    /// How many calls may fail.
    pub(crate) failures: usize,
    pub(crate) log_calls: Calls,
    /// Reads of L2, and the request for the lock that follows a miss.
    pub(crate) l2_calls: Calls,
    /// The rules that are disabled.
    pub(crate) without: &'static [Control],
}

impl Scenario {
    const fn new(name: &'static str, statements: &'static [Kind], fills: usize) -> Self {
        Self {
            name,
            statements,
            fills,
            failover: true,
            fails_over_soon: false,
            failures: 0,
            log_calls: OneStep,
            l2_calls: OneStep,
            without: &[],
        }
    }

    const fn slow(self, log_calls: Calls, l2_calls: Calls) -> Self {
        Self {
            log_calls,
            l2_calls,
            ..self
        }
    }

    const fn fails_over_soon(self, name: &'static str) -> Self {
        Self {
            name,
            fails_over_soon: true,
            ..self
        }
    }

    /// The version of the source after the first `made` statements.
    pub(crate) fn version(&self, made: u8) -> u8 {
        let made = self.statements.iter().take(usize::from(made));
        made.filter(|kind| kind.invalidates_key()).count() as u8
    }

    pub(crate) fn kind(&self, s: u8) -> Kind {
        self.statements[usize::from(s)]
    }

    /// The channel of the key's tag. `None`: no statement is about it.
    pub(crate) fn tag(&self) -> Option<usize> {
        let tag = self.statements.iter().find(|kind| matches!(kind, Tag(_)));
        tag.map(|kind| kind.channel())
    }

    pub(crate) fn channels(&self) -> usize {
        1 + self.statements.iter().map(|kind| kind.channel()).max().unwrap_or(0)
    }
}

/// A rule that can be disabled: by the node's machine, or by the world around it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Control {
    /// An L1 entry is invalid once an invalidation version that its fill captured has changed.
    Stamps,
    /// A notification is applied only if it follows the watermark.
    Link,
    /// A fill stores only while the lock in L2 is its own.
    CompareAndSet,
    /// A channel is invalidated before its table is loaded.
    InvalidateBeforeLoad,
    /// A channel is invalidated again after its table is loaded.
    InvalidateAfterLoad,
    /// L2 is a miss while a statement about the key has no position.
    MissWhileUnpositioned,
    /// An L2 read is a miss if it was sent before a statement about the key had a position.
    MissIfSentUnpositioned,
    /// What came by gossip is applied again when the log brings it.
    EarlyCopies,
    /// A node that finds a newer epoch adopts it instead of starting one.
    Adopt,
    /// A value is valid only in the epoch in which it was stored.
    ValueEpoch,
    /// A value is valid only if the head beside it proves the channel current.
    HeadProves,
    /// An older head proves nothing if its successor was applied before the read was sent.
    HeadSentAt,
    /// Revocations that the table lacks are committed before a new epoch starts.
    RecommitBeforeNewEpoch,
    /// Revocations that the table lacks are committed after an epoch was adopted.
    RecommitAfterAdoption,
    /// A statement that a load has skipped is committed again.
    Overtaken,
    /// A node commits a statement from gossip if no other node does.
    HolderCommits,
    /// A record carries the positions of its tags.
    TagPosition,
    /// The position of a tag counts only if the reader has applied that very entry.
    TagLineage,
    /// The position of a tag counts only while the tag's channel is settled.
    TagSettled,
    /// A fill may replace what an older epoch has left in L2.
    LockReplacesOutdated,
    /// A fill may replace a record that a tag has invalidated.
    LockReplacesInvalid,
}

impl Control {
    /// The rule to disable in the node's machine. `None`: the model of its environment breaks the rule.
    pub(crate) const fn rule(self) -> Option<SafetyRule> {
        match self {
            MissWhileUnpositioned => Some(SafetyRule::PositionBeforeRead),
            MissIfSentUnpositioned => Some(SafetyRule::PositionBeforeRequest),
            EarlyCopies => Some(SafetyRule::ApplyAgainFromLog),
            HeadProves => Some(SafetyRule::HeadBesideValue),
            TagSettled => Some(SafetyRule::SettledTags),
            TagLineage => Some(SafetyRule::KnownTags),
            _ => None,
        }
    }
}

const INVALIDATION: Scenario = Scenario::new("one invalidation", &[InvalidateKey], 0);
const INVALIDATION_SLOW: Scenario =
    Scenario::new("one invalidation, slow log", &[InvalidateKey], 0).slow(TwoSteps, OneStep);
const FILL: Scenario = Scenario::new("one invalidation, one fill", &[InvalidateKey], 1);
const FILL_SLOW: Scenario =
    Scenario::new("one invalidation, one fill, slow log and L2", &[InvalidateKey], 1).slow(TwoSteps, ThreeSteps);
const FILLS: Scenario =
    Scenario::new("one invalidation, two fills, slow L2", &[InvalidateKey], 2).slow(OneStep, ThreeSteps);
const TAG: Scenario = Scenario::new("tag in another channel, one fill", &[Tag(1)], 1);
const TAG_TWICE: Scenario = Scenario::new("tag in another channel twice, one fill", &[Tag(1), Tag(1)], 1);
const REVOCATION: Scenario = Scenario::new("one revocation", &[Revoke(0)], 0);
const REVOCATION_SLOW: Scenario = Scenario::new("one revocation, slow log", &[Revoke(0)], 0).slow(TwoSteps, OneStep);
const REVOCATION_AND_INVALIDATION: Scenario = Scenario {
    failures: 1,
    ..Scenario::new(
        "one revocation, another key invalidated, a failure",
        &[Revoke(0), InvalidateOtherKey(0)],
        0,
    )
};

/// What every run searches.
pub(crate) const ORDINARY: &[Scenario] = &[
    INVALIDATION,
    INVALIDATION_SLOW,
    FILL,
    FILL.fails_over_soon("one invalidation, one fill, soon lost"),
    REVOCATION,
    INVALIDATION_SLOW.fails_over_soon("one invalidation, slow log, soon lost"),
    FILL_SLOW,
    FILLS,
    TAG,
    TAG.fails_over_soon("tag in another channel, one fill, soon lost"),
    REVOCATION_SLOW,
    REVOCATION_AND_INVALIDATION,
];

/// What the full run searches beside it.
pub(crate) const FULL: &[Scenario] = &[
    TAG_TWICE,
    FILLS.fails_over_soon("one invalidation, two fills, slow L2, soon lost"),
    FILL_SLOW.fails_over_soon("one invalidation, one fill, slow log and L2, soon lost"),
    REVOCATION_AND_INVALIDATION.fails_over_soon("one revocation, another key invalidated, a failure, soon lost"),
    Scenario::new("tag in another channel, one fill, slow log and L2", &[Tag(1)], 1).slow(TwoSteps, ThreeSteps),
    Scenario::new("tag in the key's channel, two fills, slow L2", &[Tag(0)], 2).slow(OneStep, ThreeSteps),
    Scenario {
        failover: false,
        ..Scenario::new(
            "two invalidations, one fill, slow log and L2, no failover",
            &[InvalidateKey, InvalidateKey],
            1,
        )
        .slow(TwoSteps, ThreeSteps)
    },
    Scenario::new("two invalidations, two fills", &[InvalidateKey, InvalidateKey], 2),
    Scenario::new(
        "one invalidation, one tag in another channel, two fills",
        &[InvalidateKey, Tag(1)],
        2,
    ),
    Scenario::new(
        "one invalidation, one revocation, two fills",
        &[InvalidateKey, Revoke(0)],
        2,
    ),
    Scenario::new("one invalidation, one fill, very slow log and L2", &[InvalidateKey], 1).slow(ThreeSteps, ThreeSteps),
    Scenario::new("one revocation, very slow log", &[Revoke(0)], 0).slow(ThreeSteps, OneStep),
];

/// A load skips an invalidation. This scenario has more states than any search visits.
pub(crate) const OVERTAKEN: Scenario = Scenario::new(
    "a load skips an invalidation",
    &[InvalidateOtherKey(0), InvalidateKey],
    1,
)
.slow(ThreeSteps, OneStep);

/// The disabled rules, the scenario that needs them, and the expected violation.
///
/// Two of the rules are needed only together with another. Invalidating before a load only removes outdated values
/// earlier; see [`OVERTAKEN`] for invalidating after it. Committing revocations before a new epoch is needed on its own
/// only if the node dies after it.
pub(crate) const CONTROLS: &[(&[Control], Scenario, &str)] = &[
    (&[Stamps], FILL, "from memory with version 0"),
    (&[Link], REVOCATION_AND_INVALIDATION, "does not hold the revocation"),
    (&[CompareAndSet], FILL, "from L2 with version 0"),
    (
        &[InvalidateBeforeLoad, InvalidateAfterLoad],
        FILL,
        "memory gives version 0 to",
    ),
    (&[MissWhileUnpositioned], FILL, "from L2 with version 0"),
    (&[MissIfSentUnpositioned], FILLS, "answers with version 0"),
    (&[EarlyCopies], FILL, "from L2 with version 0"),
    (&[Adopt], INVALIDATION, "epochs start without end"),
    (&[ValueEpoch], FILL, "from L2 with version 0"),
    (&[HeadProves], FILL, "from L2 with version 0"),
    (&[HeadSentAt], FILL, "from L2 with version 0"),
    (
        &[RecommitAfterAdoption],
        REVOCATION_AND_INVALIDATION,
        "does not hold the revocation",
    ),
    (
        &[RecommitBeforeNewEpoch, RecommitAfterAdoption],
        REVOCATION,
        "does not hold the revocation",
    ),
    (&[Overtaken], INVALIDATION_SLOW, "never comes to rest"),
    (&[HolderCommits], INVALIDATION, "never comes to rest"),
    (&[TagPosition], TAG, "from L2 with version 0"),
    (&[TagLineage], TAG_TWICE, "from L2 with version 1"),
    (&[TagSettled], TAG_TWICE, "from L2 with version 1"),
    (&[LockReplacesOutdated], FILL, "cannot be replaced"),
    (&[LockReplacesInvalid], TAG, "cannot be replaced"),
];

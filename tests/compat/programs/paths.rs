//! Every public path of authmesh 0.1.0, and of `authmesh::proto` the types that other public signatures name.

use authmesh::clock::{ManualClock as _, SystemClock as _, SystemEntropy as _};
use authmesh::jose::json::{
    JsonError as _,
    JsonError::{NotAnObject as _, NotUtf8 as _, NumberTooLarge as _, RepeatedMember as _, Syntax as _, TooDeep as _},
    MAX_DEPTH as _, parse as _, parse_object as _,
};
use authmesh::jose::{
    Algorithm as _,
    Algorithm::{
        ES256 as _, ES384 as _, EdDSA as _, PS256 as _, PS384 as _, PS512 as _, RS256 as _, RS384 as _, RS512 as _,
    },
    AlgorithmSet as _, Candidates as _, CompactJws as _, Header as _, JwsError as _,
    JwsError::{
        AlgorithmNotAllowed as _, AmbiguousKey as _, BadSignature as _, KeyMismatch as _, Malformed as _,
        UnknownKey as _, Unsupported as _,
    },
    KeyIdentity as _, KeyOps as _, KeySet as _, KeySetError as _,
    KeySetError::{DocumentTooLong as _, Json as _, NoKeysArray as _, NoUsableKey as _, TooManyKeys as _},
    KeySetLimits as _, KeyType as _,
    KeyType::{Ed25519 as _, P256 as _, P384 as _, Rsa as _},
    MAX_KID_BYTES as _, MAX_UNNAMED_CANDIDATES as _, SkipReason as _,
    SkipReason::{
        AlgorithmContradictsKey as _, CoordinateLength as _, DuplicateKid as _, KeyOpsContradictUse as _,
        KeyOpsRepeated as _, KeyOpsWithoutVerify as _, Missing as _, NotAnObject as _, NotBase64Url as _,
        NotMinimal as _, NotOnCurve as _, PrivateKeyMaterial as _, RsaExponent as _, RsaModulusEven as _,
        RsaTooLong as _, RsaTooShort as _, SymmetricKey as _, TooLong as _, UnknownKeyType as _,
        UnsupportedAlgorithm as _, UnsupportedCurve as _, UseNotSig as _, WeakPoint as _, WrongType as _,
    },
    SkippedKey as _, UnsupportedAlgorithm as _, VerificationKey as _, VerifiedJws as _, json as _, verify_jws as _,
};
use authmesh::keyring::{
    Place as _,
    Place::{First as _, Last as _},
    RingError as _, RingFile as _, is_open_to_others as _, load as _,
};
use authmesh::memory::{Cluster as _, FixedKeys as _, Hub as _, HubGossip as _, Limits as _};
use authmesh::offline::{Offline as _, check as _};
use authmesh::ports::{
    ActiveToken as _, Asked as _, BoxFuture as _, Bus as _, BusEvent as _,
    BusEvent::{Bell as _, Broken as _},
    BusStream as _, Clock as _, Commit as _, Committed as _, DatagramSeal as _, Effect as _,
    Effect::{Drop as _, Mark as _},
    Entropy as _, Fetched as _, FetchedBody as _,
    FetchedBody::{Document as _, NotModified as _},
    Gossip as _, GossipCounts as _, GossipEvent as _,
    GossipEvent::{Asked as _, Down as _, Item as _, Left as _, Slow as _, Up as _},
    GossipNode as _, GossipPeer as _, GossipStream as _, HoldOutcome as _, KeyFetch as _, KeySource as _,
    LeaseOutcome as _, Log as _, LogSlice as _, MAX_LARGE as _, MAX_SMALL as _, MarkTable as _, MemberEntry as _,
    Members as _, PortError as _,
    PortError::{Full as _, Partly as _, Refused as _, Unavailable as _, Unknown as _},
    Store as _, StoreRead as _, StoredMark as _, TokenSource as _, TokenState as _,
    TokenState::{Active as _, Inactive as _},
    UpstreamError as _, UpstreamFault as _,
    UpstreamFault::{Answer as _, Configuration as _, Timeout as _, Unreachable as _},
};
use authmesh::possession::{
    Binding as _, DpopRules as _, Presentation as _, ProofError as _,
    ProofError::{
        BadKey as _, BadSignature as _, Early as _, InvalidClaim as _, Malformed as _, Missing as _, MissingClaim as _,
        PrivateKey as _, Replayed as _, Several as _, TooLarge as _, TooOld as _, UnknownRequest as _,
        Unsupported as _, WrongKey as _, WrongMethod as _, WrongToken as _, WrongType as _, WrongUri as _,
    },
    ProofMemory as _, RequestProof as _, RequestUri as _, Scheme as _,
    Scheme::{Bearer as _, Dpop as _, Unnamed as _},
    certificate_sha256 as _, certificate_sha256_of_header as _,
};
use authmesh::proto::crypto::{KeyRing as _, OpenError as _, ScopeKind as _};
use authmesh::proto::fill::{HoldOutcome as _, LeaseOutcome as _};
use authmesh::proto::follower::FollowerConfig as _;
use authmesh::proto::gossip::{GossipConfig as _, Peer as _};
use authmesh::proto::ident::{
    ChannelId as _, Digest as _, EntryName as _, Incarnation as _, Nonce as _, Origin as _, Position as _,
};
use authmesh::proto::keys::KeyPolicy as _;
use authmesh::proto::log::{Head as _, LogEntry as _};
use authmesh::proto::marks::{Buckets as _, Digests as _};
use authmesh::proto::statement::Mark as _;
use authmesh::proto::time::{Moment as _, Now as _, Unix as _};
use authmesh::{
    Answer as _, AuthMesh as _, BadMarkId as _, BatchError as _, BuildError as _, Builder as _, Cache as _,
    CacheError as _,
    CacheError::{Encode as _, Load as _, NoAnswer as _, Statement as _, Store as _},
    Checked as _, ClaimsError as _, Client as _, Coherence as _,
    Coherence::{Blind as _, Coherent as _, NeverYet as _},
    CommitState as _,
    CommitState::{Committed as _, Unconfirmed as _},
    Confirm as _,
    Confirm::{AllLive as _, Committed as _},
    Confirmer as _, Counts as _, Decision as _,
    Decision::{Accepted as _, CouldNotTell as _, Refused as _},
    Ended as _,
    Ended::{Blind as _, Expired as _, KeyGone as _, KeysUntrusted as _, Revoked as _, ShutDown as _},
    Explained as _, ExplainedBinding as _, ExplainedIssuer as _, ExplainedKey as _, ExplainedMark as _,
    ExplainedProvider as _, ExplainedTime as _, Explanation as _, Fault as _,
    Fault::{Service as _, Token as _},
    Findings as _, GossipHealth as _, GossipStats as _, Health as _, Inconsistency as _,
    Inconsistency::{Level2 as _, Marks as _, PeerMarks as _, PeerValue as _, Table as _},
    IssuerStatus as _, IssuerTemplate as _, JwtId as _, Kept as _, KeyPolicy as _, KeyRing as _, KeyRingError as _,
    Level as _,
    Level::{L1 as _, L2 as _, Source as _},
    Load as _, LogoutError as _,
    LogoutError::{HasNonce as _, Mark as _, NoLogoutEvent as _, NobodyNamed as _, Token as _},
    LogoutRules as _, MarkId as _, MarkInfo as _, MarkPage as _, MarkQuery as _, Member as _, Metric as _,
    MetricAttribute as _, MetricKind as _,
    MetricKind::{Counter as _, Gauge as _, Histogram as _, UpDownCounter as _},
    Namespace as _, Observation as _, ObserveError as _,
    ObserveError::{Busy as _, ShutDown as _},
    Outcome as _,
    Outcome::{Blind as _, Hit as _, L2 as _, Stale as _, Verified as _},
    Policy as _, Receipt as _, Report as _, Revocation as _, RevocationBatch as _, RevocationOrder as _,
    RevokeError as _,
    RevokeError::{
        AbsurdTime as _, BadValue as _, Busy as _, Full as _, ShutDown as _, Token as _, UnknownIssuer as _,
        UnknownKey as _, UnknownKind as _,
    },
    Rules as _, Session as _, SigningKey as _, Stats as _, Status as _,
    Status::{Blind as _, Degraded as _, Ok as _},
    Subject as _, Target as _, Token as _, UpstreamRules as _, UpstreamStatus as _, Verdict as _, Verifier as _,
    VerifyError as _,
    VerifyError::{
        BadSignature as _, Blind as _, Bound as _, CertificateMismatch as _, CouldNotAsk as _, Expired as _,
        Inactive as _, InvalidClaim as _, InvalidDpopProof as _, LifetimeTooLong as _, Malformed as _,
        MissingClaim as _, NotBound as _, NotYetValid as _, Revoked as _, TooLarge as _, TooManyProofs as _,
        UnknownKey as _, Unsupported as _, UnsupportedBinding as _, UseDpopNonce as _, WrongAudience as _,
        WrongClaim as _, WrongIssuer as _, WrongType as _,
    },
    VouchedBy as _,
    VouchedBy::{Key as _, Provider as _},
    WhenBlind as _,
    WhenBlind::{Deny as _, Serve as _},
    WholeIssuer as _, WriteError as _,
    WriteError::{Keys as _, NoAnswer as _, ShutDown as _, StillRunning as _},
    WriteRules as _, Written as _, clock as _, jose as _, keyring as _, memory as _, metrics as _, offline as _,
    ports as _, possession as _, proto as _,
};

use authmesh_actix::{
    Auth as _, AuthError as _, CertificateThumbprint as _, Fresh as _, FreshWithin as _, Guard as _, MapRejection as _,
    NoClaims as _, OptionalAuth as _, PolicyError as _, Protect as _, Protection as _, ProtectionService as _,
    Rejection as _, RequestScope as _, RequireScope as _, RoutePolicy as _, TokenSource as _, scope as _,
};

use authmesh_gossip::{
    ConfigError as _,
    ConfigError::{Advertise as _, Families as _, Seed as _, Time as _, TooManySeeds as _},
    GossipConfig as _, Sieve as _, SwimGossip as _, WithSwim as _,
};

use authmesh_oidc::presets::{
    IssuerTemplate as _, ParameterInfo as _, Preset as _, PresetError as _,
    PresetError::{
        Data as _, Missing as _, NoAudience as _, NoSuchParameter as _, NotMultiTenant as _, Unknown as _, Value as _,
    },
    Provider as _, auth0 as _, clerk as _, cognito as _, entra as _, entra_any_tenant as _, entra_v1 as _,
    frontegg as _, google as _, hydra as _, keycloak as _, names as _, oidc as _, okta as _,
};
use authmesh_oidc::{
    AssertionAudience as _,
    AssertionAudience::{Exactly as _, Issuer as _, TokenEndpoint as _},
    ClientAuth as _, CredentialError as _, HttpClient as _, HttpClientBuilder as _, HttpClientError as _,
    HttpClientError::{Limit as _, NothingTrusted as _, RootCertificates as _, Timeout as _, Tls as _, UserAgent as _},
    HttpKeySource as _, Introspection as _, PrivateKeyJwt as _, SignedAnswers as _, SigningKey as _, UserInfo as _,
    WithOidc as _, presets as _,
};

use authmesh_redis::survey::{
    Missing as _,
    Missing::{Channels as _, Command as _, Keys as _},
    Permissions as _, SLOTS as _, Server as _, Silent as _, Survey as _, Tested as _,
    Tested::{DryRun as _, Executed as _, Queued as _},
    survey as _,
};
use authmesh_redis::{
    ConnectError as _,
    ConnectError::{Refused as _, Setting as _, Unavailable as _},
    RedisAdapter as _, RedisConfig as _, Secret as _, WithRedis as _, survey as _,
};

use authmesh_testkit::faults::{
    Action as _,
    Action::{
        Alter as _, Delay as _, Double as _, Fail as _, Forward as _, Hang as _, HangAnswer as _, Lose as _,
        LoseAnswer as _, Swap as _,
    },
    Call as _,
    Call::{
        Announce as _, Ask as _, AskToken as _, Bell as _, Broadcast as _, Commit as _, Fetch as _, Forget as _,
        Gone as _, Heads as _, Hear as _, Hold as _, Increment as _, InsertIfAbsent as _, Lease as _, Leave as _,
        List as _, Load as _, Mint as _, Open as _, Pull as _, Purge as _, ReadLog as _, ReadValue as _, Release as _,
        Renew as _, StoreValue as _, Subscribe as _, Suggest as _, Unhold as _,
    },
    Failure as _,
    Failure::{Port as _, Upstream as _},
    Fault as _, Faults as _, Faulty as _, Heard as _,
    Heard::{Asked as _, Down as _, Item as _, Left as _, Slow as _, Up as _},
    Op as _,
    Op::{
        Announce as _, Ask as _, AskToken as _, Bell as _, Broadcast as _, Commit as _, Fetch as _, Forget as _,
        Gone as _, Heads as _, Hear as _, Hold as _, Increment as _, InsertIfAbsent as _, Lease as _, Leave as _,
        List as _, Load as _, Mint as _, Open as _, Pull as _, Purge as _, ReadLog as _, ReadValue as _, Release as _,
        Renew as _, StoreValue as _, Subscribe as _, Suggest as _, Unhold as _,
    },
    Port as _,
    Port::{Bus as _, Gossip as _, Keys as _, Log as _, Members as _, Store as _, Tokens as _},
    Reply as _,
    Reply::{
        Bytes as _, Committed as _, Done as _, Flag as _, Heads as _, Hold as _, Keys as _, Lease as _, Members as _,
        Number as _, Opened as _, Read as _, Slice as _, Table as _, Time as _, Token as _,
    },
    Select as _, TokenText as _, When as _,
};
use authmesh_testkit::forge::{
    claims as _, es256_twin as _, header as _, hs256 as _, signature as _, unsigned as _, with_broken_signature as _,
    with_claim as _, with_kid as _,
};
use authmesh_testkit::{
    AUDIENCE as _, Action as _,
    Action::{
        Alter as _, Delay as _, Double as _, Fail as _, Forward as _, Hang as _, HangAnswer as _, Lose as _,
        LoseAnswer as _, Swap as _,
    },
    Call as _,
    Call::{
        Announce as _, Ask as _, AskToken as _, Bell as _, Broadcast as _, Commit as _, Fetch as _, Forget as _,
        Gone as _, Heads as _, Hear as _, Hold as _, Increment as _, InsertIfAbsent as _, Lease as _, Leave as _,
        List as _, Load as _, Mint as _, Open as _, Pull as _, Purge as _, ReadLog as _, ReadValue as _, Release as _,
        Renew as _, StoreValue as _, Subscribe as _, Suggest as _, Unhold as _,
    },
    DEADLINE as _, Failure as _,
    Failure::{Port as _, Upstream as _},
    Fault as _, Faults as _, Faulty as _, Heard as _,
    Heard::{Asked as _, Down as _, Item as _, Left as _, Slow as _, Up as _},
    ISSUER as _, IssuerBuilder as _, MeshBuilder as _, Mint as _, Op as _,
    Op::{
        Announce as _, Ask as _, AskToken as _, Bell as _, Broadcast as _, Commit as _, Fetch as _, Forget as _,
        Gone as _, Heads as _, Hear as _, Hold as _, Increment as _, InsertIfAbsent as _, Lease as _, Leave as _,
        List as _, Load as _, Mint as _, Open as _, Pull as _, Purge as _, ReadLog as _, ReadValue as _, Release as _,
        Renew as _, StoreValue as _, Subscribe as _, Suggest as _, Unhold as _,
    },
    OpaqueTokens as _, Port as _,
    Port::{Bus as _, Gossip as _, Keys as _, Log as _, Members as _, Store as _, Tokens as _},
    Published as _, Reply as _,
    Reply::{
        Bytes as _, Committed as _, Done as _, Flag as _, Heads as _, Hold as _, Keys as _, Lease as _, Members as _,
        Number as _, Opened as _, Read as _, Slice as _, Table as _, Time as _, Token as _,
    },
    TestClock as _, TestIssuer as _, TestMesh as _, TestNode as _, When as _, eventually as _, faults as _, forge as _,
    key_ring as _, quick as _, soon as _,
};

use authmesh_tower::axum::{
    Auth as _, AuthRejection as _, Fresh as _, FreshWithin as _, Guarded as _, GuardedRejection as _,
    GuardedRejection::{Extractor as _, Layer as _},
    NoClaims as _, OptionalAuth as _, RequireScope as _,
};
use authmesh_tower::bearer::{
    CredentialError as _,
    CredentialError::{
        CookieNotAToken as _, NotAToken as _, NotAscii as _, ParameterNotAToken as _, ProtocolNotAToken as _,
        TwoCookies as _, TwoHeaders as _, TwoParameters as _, TwoPlaces as _, TwoProtocols as _,
    },
    Place as _,
    Place::{Cookie as _, Dpop as _, Header as _, Query as _, WebSocket as _},
    Token as _, TokenSource as _, find_presented as _, find_token as _,
};
use authmesh_tower::explain::explain_headers as _;
use authmesh_tower::ext::AuthExt as _;
use authmesh_tower::guard::{Admission as _, Finish as _, Guard as _};
use authmesh_tower::head::RequestHead as _;
use authmesh_tower::identity::IdentityHeaders as _;
use authmesh_tower::layer::{AuthBody as _, AuthFuture as _, AuthLayer as _, AuthService as _, Protect as _};
use authmesh_tower::policy::{
    Demands as _, PolicyError as _,
    PolicyError::{
        EmptyList as _, EmptyRole as _, NotAPointer as _, NotAScope as _, NotAShare as _, NotAnOrigin as _,
        OptionalWithDemands as _, PublicWithDemands as _,
    },
    RoutePolicy as _,
};
use authmesh_tower::possession::{CertificateThumbprint as _, DPOP_NONCE as _};
use authmesh_tower::rejection::{
    MAX_DETAIL as _, MAX_RETRY_AFTER as _, MAX_SCOPES as _, PREFIX as _, ProblemType as _, Rejection as _,
    problem_types as _,
};
use authmesh_tower::respond::{Grpc as _, Http as _, MapRejection as _, Standard as _};
use authmesh_tower::scope::{RequestScope as _, RequestStats as _};
use authmesh_tower::scopes::{ScopeSet as _, is_scope as _};
use authmesh_tower::trace::continued as _;
use authmesh_tower::{
    Auth as _, AuthExt as _, AuthLayer as _, CertificateThumbprint as _, Guard as _, MapRejection as _, NoClaims as _,
    PolicyError as _,
    PolicyError::{
        EmptyList as _, EmptyRole as _, NotAPointer as _, NotAScope as _, NotAShare as _, NotAnOrigin as _,
        OptionalWithDemands as _, PublicWithDemands as _,
    },
    Protect as _, Rejection as _, RequestScope as _, RequestStats as _, RolloutStats as _, RoutePolicy as _,
    TokenSource as _, axum as _, bearer as _, explain as _, ext as _, guard as _, head as _, identity as _, layer as _,
    policy as _, possession as _, rejection as _, respond as _, scope as _, scopes as _, trace as _,
};

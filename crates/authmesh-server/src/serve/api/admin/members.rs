//! Lists the members of the cluster, and removes dead ones, so that no node waits for them any more.

use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_core::{Member, RedisHealth};
use axum::extract::State;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use super::AdminState;
use crate::serve::api::rest::handler_types::{Params, PathParam};
use crate::serve::api::rest::problem::{self, Problem};
use crate::serve::api::rest::responses::AuditSubject;

/// Members update their registrations in Redis only every 10 s, and reading a thousand registrations is slow.
const CACHE_TTL: Duration = Duration::from_secs(10);
const MAX_LISTED_MEMBERS: usize = 1000;

/// Caches the member list for the status page. Concurrent viewers share one read.
#[derive(Debug, Clone, Default)]
pub(super) struct MemberCache(Arc<Mutex<Option<CachedMembers>>>);

#[derive(Debug, Clone)]
struct CachedMembers {
    read_at: Instant,
    members: Arc<Vec<Member>>,
}

impl MemberCache {
    async fn read(&self, app: &AdminState) -> Result<Arc<Vec<Member>>, Problem> {
        let mut cached = self.0.lock().await;
        if let Some(CachedMembers { read_at, members }) = &*cached
            && read_at.elapsed() < CACHE_TTL
        {
            return Ok(Arc::clone(members));
        }
        let members = Arc::new(fetch_members(app).await?);
        *cached = Some(CachedMembers {
            read_at: Instant::now(),
            members: Arc::clone(&members),
        });
        Ok(members)
    }
}

/// The state of a member. The values are ordered from most to least severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
enum MemberState {
    /// The member does not respond, and other nodes are waiting for it.
    WaitedFor,
    /// The member cannot prove that it has every revocation.
    Blind,
    /// The member has not reported recently.
    Gone,
    /// The member is healthy.
    Live,
}

impl MemberState {
    fn from_member(member: &Member) -> Self {
        match member {
            member if member.waited_for => Self::WaitedFor,
            member if !member.is_this_node() && !member.live => Self::Gone,
            member if member.statistics().is_some_and(|figures| !figures.coherent) => Self::Blind,
            _ => Self::Live,
        }
    }
}

/// A member of the cluster, as this node sees it.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Member")]
struct MemberWithState {
    #[serde(flatten)]
    member: Member,
    /// The member's state.
    state: MemberState,
}

/// The members, sorted by name. With `limit`, they are sorted by state, most severe first.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct MembersResponse {
    members: Vec<MemberWithState>,
    /// Number of members that match `find`.
    found: usize,
    total: usize,
    live: usize,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MembersQuery {
    /// Maximum number of members to return. With a limit, unhealthy members come first, and the list may be up to 10 s
    /// old. Default: all members, sorted by name.
    #[schemars(range(min = 1, max = MAX_LISTED_MEMBERS))]
    limit: Option<usize>,
    /// Returns only members whose name, address or version contains this string.
    find: Option<String>,
}

pub(super) async fn list(
    State(app): State<AdminState>,
    Params(MembersQuery { limit, find }): Params<MembersQuery>,
) -> Result<Json<MembersResponse>, Problem> {
    if limit.is_some_and(|limit| !(1..=MAX_LISTED_MEMBERS).contains(&limit)) {
        return Err(Problem::new(problem::QUERY, "`limit` must be between 1 and 1,000"));
    }
    let all_members = match limit {
        Some(_) => app.member_cache.read(&app).await?,
        None => Arc::new(fetch_members(&app).await?),
    };
    let needle = find.unwrap_or_default().trim().to_lowercase();
    let mut matches: Vec<_> = all_members
        .iter()
        .filter(|member| {
            let texts = [&member.node, &member.address, &member.version];
            texts.iter().any(|text| text.to_lowercase().contains(&needle))
        })
        .collect();
    let found = matches.len();
    if let Some(limit) = limit {
        // The sort is stable, so members in the same state stay ordered by name.
        matches.sort_by_key(|member| MemberState::from_member(member));
        matches.truncate(limit);
    }
    let members = matches.into_iter().map(|member| MemberWithState {
        member: member.clone(),
        state: MemberState::from_member(member),
    });
    Ok(Json(MembersResponse {
        members: members.collect(),
        found,
        total: all_members.len(),
        live: all_members.iter().filter(|member| member.live).count(),
    }))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ForgetQuery {
    /// Forgets the member even if it is live.
    #[serde(default)]
    force: bool,
    /// Fails with 503 if the node uses Redis and cannot reach it. Without Redis, the node cannot distinguish a crashed
    /// member from one behind a network partition. If you forget a partitioned member, each side accepts tokens that
    /// the other side has revoked.
    #[serde(default)]
    require_redis: bool,
}

/// The member that was removed from the cluster.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct ForgetResponse {
    forgotten: MemberId,
    /// Present if Redis is unreachable. Explains the risk of forgetting a member in that state.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<&'static str>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct MemberId {
    node: String,
    incarnation: String,
}

const PARTITION_WARNING: &str = "Redis is unreachable, so the member may still be running behind a network partition. If so, each \
    side of the partition accepts tokens that the other side has revoked, for up to an hour, even after a complete \
    receipt. Make sure that the member's process has stopped";

/// Permanently forgets a member, unless it is live or the node itself.
pub(super) async fn forget(
    State(app): State<AdminState>,
    PathParam(incarnation): PathParam<String>,
    Params(ForgetQuery { force, require_redis }): Params<ForgetQuery>,
) -> Result<(Extension<AuditSubject>, Json<ForgetResponse>), Problem> {
    let not_found = || {
        Problem::new(
            problem::MEMBER_NOT_FOUND,
            "no member has this incarnation: GET /v1/members lists the members and their incarnations",
        )
    };

    let members = fetch_members(&app).await?;
    let member = members
        .into_iter()
        .find(|member| member.incarnation.eq_ignore_ascii_case(&incarnation))
        .ok_or_else(not_found)?;

    if member.is_this_node() {
        return Err(Problem::new(
            problem::MEMBER_LIVE,
            "a node cannot forget itself. To remove this node from the cluster, stop it. Nothing was forgotten",
        ));
    }
    if member.live && !force {
        return Err(Problem::new(
            problem::MEMBER_LIVE,
            "the member is live. To remove it from the cluster, stop it. Forgetting a live member makes it blind \
             until it is restarted. Nothing was forgotten; use `force=true` to forget the member anyway",
        ));
    }

    let is_redis_down = app.mesh.health().redis == RedisHealth::Unavailable;
    if is_redis_down && require_redis {
        return Err(Problem::new(
            problem::STORE_UNAVAILABLE,
            format!("{PARTITION_WARNING}. Nothing was forgotten"),
        ));
    }

    let result = app.mesh.forget_member(&member.incarnation).await;
    let was_forgotten = result.map_err(store_problem)?;
    *app.member_cache.0.lock().await = None;
    if !was_forgotten {
        return Err(not_found());
    }

    let subject = AuditSubject(format!("{} ({})", member.node, member.incarnation));
    let Member { node, incarnation, .. } = member;
    let response = ForgetResponse {
        forgotten: MemberId { node, incarnation },
        warning: is_redis_down.then_some(PARTITION_WARNING),
    };
    Ok((Extension(subject), Json(response)))
}

async fn fetch_members(app: &AdminState) -> Result<Vec<Member>, Problem> {
    app.mesh.members().await.map_err(store_problem)
}

fn store_problem(error: authmesh_core::ports::PortError) -> Problem {
    Problem::new(problem::STORE_UNAVAILABLE, error.to_string())
}

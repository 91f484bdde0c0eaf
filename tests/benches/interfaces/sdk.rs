//! Makes a call with the Rust SDK.

use std::time::Duration;

use authmesh_core::{RevocationQuery, Session, Subject};
use authmesh_test_support::mock_provider::AUDIENCE;
use authmesh_tokens::{Claims, NewToken};

use crate::deployment::SdkNode;
use crate::features::Action;
use crate::inputs::Call;

pub(crate) async fn execute(node: &SdkNode, call: &Call) {
    let (mesh, tokens) = (&node.mesh, &node.tokens);
    let Call {
        issuer, owner, items, ..
    } = call;
    let (item, payload) = (&items[0], call.payload.clone());
    let cache = || node.open_cache::<String>(&call.namespace);
    let subjects = || items.iter().map(|name| Subject::new(issuer, name));
    let no_change = || async { Ok::<_, ()>(()) };
    match call.action {
        Action::Verify => _ = mesh.verifier().verify(item).await.unwrap(),
        Action::RevokeSession => _ = mesh.revoke(Session::new(issuer, item)).await.unwrap(),
        Action::SignOut => assert!(mesh.sign_out_subject_at(issuer, owner).await.unwrap().succeeded()),
        Action::RevokeBatch => _ = mesh.revoke_all(subjects()).await.unwrap(),
        Action::RevokeList => _ = mesh.revoke_bulk(Vec::from_iter(subjects())).await.unwrap(),
        Action::ListRevocations => {
            let limit = items.len();
            _ = mesh.revocations(RevocationQuery {
                limit,
                ..RevocationQuery::default()
            });
        }
        Action::ExplainRevocation => _ = mesh.revocations_for(Subject::new(issuer, item)).await.unwrap(),
        Action::Get => _ = cache().get(item).await.unwrap(),
        Action::Load => {
            _ = cache()
                .get_or_load(item, || async { Ok::<_, ()>(payload) })
                .await
                .unwrap()
        }
        Action::LoadMany => {
            let load = move |keys: Vec<String>| {
                let rows = Vec::from_iter(keys.into_iter().map(|key| (key, payload.clone())));
                async { Ok::<_, ()>(rows) }
            };
            let cache = node.open_cache::<Option<String>>(&call.namespace);
            assert!(
                cache
                    .get_or_load_many(items.clone(), load)
                    .await
                    .iter()
                    .all(Result::is_ok)
            );
        }
        Action::WarmCache => assert_ne!(cache().warm(items).await, 0),
        Action::Put => cache().insert(item, payload).await.unwrap(),
        Action::PutIfAbsent => assert!(cache().insert_if_absent(item, payload).await.unwrap()),
        Action::Delete => _ = cache().remove(item).await.unwrap(),
        Action::Write => _ = cache().write(items, no_change).await.unwrap(),
        Action::InvalidateTags if items.len() == 1 => _ = cache().invalidate_tag(item).await.unwrap(),
        Action::InvalidateTags => _ = cache().write_tagged([], items, no_change).await.unwrap(),
        Action::Clear => _ = cache().clear().await.unwrap(),
        Action::Increment => _ = cache().increment(item, 1, Duration::from_secs(60)).await.unwrap(),
        Action::Create => _ = tokens.create(NewToken::api_key(owner).label(payload)).await.unwrap(),
        Action::Refresh => _ = tokens.refresh(item).await.unwrap(),
        Action::Consume => _ = tokens.consume("reset", item).await.unwrap(),
        Action::Sign => _ = tokens.sign(Claims::new(owner, AUDIENCE)).unwrap(),
        Action::GetRecord => _ = tokens.get(item.parse().unwrap()).await.unwrap().unwrap(),
        Action::ListRecords => assert_eq!(tokens.list(owner).await.unwrap().len(), items.len()),
        Action::ListUnused => _ = tokens.unused(Duration::from_secs(1800), None).await.unwrap(),
        Action::RevokeRecord => _ = tokens.revoke(item.parse().unwrap()).await.unwrap(),
        Action::RevokeKeys => _ = tokens.revoke_all(owner, "api-key").await.unwrap(),
        Action::DeleteOwner => _ = tokens.delete_owner(owner).await.unwrap(),
        Action::Rotate => _ = tokens.rotate(None).await.unwrap(),
        Action::Restore => {
            let mut after = None;
            while let Some(next) = tokens.secure_after_restore(after).await.unwrap().next {
                after = Some(next);
            }
        }
        action => panic!("the SDK does not offer {action:?}"),
    }
}

//! Pages for operators in Kubernetes, with the chart, Helm and kubectl.

use authmesh_manual_tests::Reader;
use authmesh_test_support::manual::{block, service};
use authmesh_test_support::spellings::{IDENTITY, forged};

use super::assert_order;

/// What the notes of the chart say after the installation.
const NOTES: &str = r#"
helm -n auth get notes authmesh | grep -oE '^  (kubectl|helm) .*' > notes
while read -r command; do eval "$command" > note 2>&1 < /dev/null || { cat note; exit 1; }; done < notes"#;

/// On a busy machine, a node takes a while to prove that it has every revocation.
const WAIT_UNTIL_OK: &str =
    "until kubectl -n auth exec authmesh-0 -- authmesh status > /dev/null 2>&1; do sleep 0.1; done";

#[tokio::test]
async fn operators_follow_the_pages_about_kubernetes() {
    let rotate = "command authmesh keyring generate --add --standby ring";
    let values = block("docs/run/kubernetes.md", "serviceMonitor").text;
    let values = format!("cat > values.yaml <<'VALUES'\n{values}VALUES");
    // The API mocks no tunnel, but it knows the pod.
    let lenient = "kubectl() { command kubectl \"$@\" 2>&1 || true; }";
    let printed = Reader::new("operators_follow_the_pages_about_kubernetes")
        .install("helm3")
        .install("kubectl")
        .run("provider\nshared_redis\nkubernetes")
        .follow_with("docs/run/kubernetes.md", &[("--values values.yaml", &values), ("port-forward", lenient)])
        .run("unset -f kubectl")
        .follow("helm/authmesh/README.md")
        .run("pod\ntoken > token.txt")
        .run(WAIT_UNTIL_OK)
        .follow("docs/run/troubleshooting.md")
        .follow_with("docs/run/procedures.md", &[("create secret", rotate)])
        .run("kubectl -n auth get secret authmesh-key-ring -o 'jsonpath={.data.key-ring}' | base64 -d | diff - ring && echo applied")
        .run("echo one node on its own; kubectl -n auth delete pod authmesh-0; pod")
        .run(WAIT_UNTIL_OK)
        .run("status -H \"Authorization: Bearer $(token)\" http://127.0.0.1:8400/verify")
        .run(NOTES)
        .printed()
        .await;
    let steps = [
        "Phase:          Succeeded",
        "has been upgraded",
        "the mock has no portforward",
        "pod/authmesh-2 condition met",
        "coherent, ready",
        "accepted: verified",
        "ok    issuer https://login.example.com",
        "the token cache works as configured again",
        "applied",
        "one node on its own",
        "200",
    ];
    assert_order(&printed, &steps);
}

/// The service of the snippet, and where it listens.
const ORDERS: &str = r#"
kubectl apply --server-side -f - <<'MANIFESTS'
apiVersion: v1
kind: Service
metadata: { name: orders, namespace: auth }
spec: { clusterIP: 10.0.0.1, ports: [{ name: web, port: 80, targetPort: 3000, protocol: TCP }] }
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: { name: orders-1, namespace: auth, labels: { kubernetes.io/service-name: orders } }
addressType: IPv4
endpoints: [{ addresses: [127.0.0.1], conditions: { ready: true, serving: true } }]
ports: [{ name: web, port: 3000, protocol: TCP }]
MANIFESTS"#;

const TRAEFIK: &str = r#"
kubectl apply --server-side -f docs/snippets/traefik.yaml
server traefik 8443 <<< 'exec traefik --entrypoints.websecure.address=127.0.0.1:8443 --entrypoints.websecure.http.tls=true \
  --providers.kubernetescrd=true --providers.kubernetescrd.endpoint=http://127.0.0.1:6443 \
  --log.level=WARN --global.checknewversion=false --global.sendanonymoususage=false'
ask() { curl -sk -H "Host: api.example.com" "$@" https://127.0.0.1:8443/; }
until [ "$(ask -o /dev/null -w '%{http_code}')" = 401 ]; do sleep 0.1; done
grep maxResponseBodySize "$WORLD/servers.log" && exit 1
ask -o /dev/null -w 'as DELETE: %{http_code}\n' -H "Authorization: Bearer $(token)" -H "X_HTTP-Method-Override: DELETE"
for lines in forged-*.txt; do ask -H "@$lines" -H "Authorization: Bearer $(token)"; done"#;

/// Traefik reads the manifests of the snippet as it does in a cluster.
#[tokio::test]
async fn traefik_snippet_protects_the_service() {
    // The tutorial's service, which also names forged headers that it gets.
    let service = service();
    let found = "Object.entries(request.headers).filter(([, value]) => value.includes('forged')).map(([name]) => name)";
    let service = service.replace(r"}\n`", &format!(r"}}${{{found}}}\n`"));
    let forged = forged(&IDENTITY);
    let save = |(number, lines): (usize, &Vec<String>)| {
        format!("cat > forged-{number}.txt <<'LINES'\n{}\nLINES\n", lines.join("\n"))
    };
    let saved: String = forged.iter().enumerate().map(save).collect();
    let printed = Reader::new("traefik_snippet_protects_the_service")
        .install("kubectl")
        .install("traefik")
        .run("provider\nkubernetes")
        .run("export AUTHMESH_ISSUERS_0_URL=https://login.example.com AUTHMESH_ISSUERS_0_AUDIENCE=orders-api")
        .run("export AUTHMESH_ROUTES_0_PATH=/ AUTHMESH_ROUTES_0_METHODS=DELETE AUTHMESH_ROUTES_0_SCOPES=admin")
        .run("server authmesh 8400 <<< 'exec authmesh serve'")
        .run(&format!("server service 3000 <<'COMMANDS'\n{service}COMMANDS"))
        .run(ORDERS)
        .run(&saved)
        .run(TRAEFIK)
        .printed()
        .await;
    let hello = "hello, alice\n".repeat(forged.len());
    assert!(printed.ends_with(&format!("as DELETE: 403\n{hello}")), "{printed}");
}

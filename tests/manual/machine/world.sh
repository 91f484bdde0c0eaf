# shellcheck shell=bash
# The machine of a reader, before the first command of a page. It runs in namespaces of its own, so that the ports, folders
# and host names of the manual are free. $WORLD is its folder, and $REPOSITORY the clone.
set -eum
ip link set lo up
cp -a /etc "$WORLD/etc" 2> /dev/null || true
mount --bind "$WORLD/etc" /etc
for folder in /run /var/lib /var/log; do mount -t tmpfs tmpfs $folder; done
mkdir -p "$HOME" /run/secrets /etc/authmesh /var/lib/authmesh /var/log/authmesh
for host in $HOSTS; do echo "127.0.0.1 $host"; done >> /etc/hosts
cat "$WORLD/authority.pem" >> /etc/ssl/certs/ca-certificates.crt

declare -A servers
# Presses Ctrl-C in the terminal of a server.
stop() {
  [ -n "${servers[$1]:-}" ] || return 0
  kill -INT -- "-${servers[$1]}" 2> /dev/null || true
  wait "${servers[$1]}" || true
  unset "servers[$1]"
}

# server NAME PORT [ADDRESS]: runs the commands on standard input in another terminal, until something listens on the port.
# The server that had this name stops first.
server() {
  local commands
  commands=$(cat)
  stop "$1"
  (eval "$commands") >> "$WORLD/servers.log" 2>&1 < /dev/null &
  servers[$1]=$!
  until (: < "/dev/tcp/${3:-127.0.0.1}/$2") 2> /dev/null; do
    kill -0 "$!" 2> /dev/null || { echo "$1 has ended" >&2; exit 1; }
    sleep 0.1
  done
}

# neighbors N...: connects this machine, as 10.0.0.11, to new machines at 10.0.0.N. It keeps serving the example hosts.
neighbors() {
  local host
  # A bridge would otherwise change its MAC address when it gets a port.
  ip link add lan address 02:00:00:00:00:11 type bridge
  ip address add 10.0.0.11/24 dev lan
  ip link set lan up
  sed -i '/example\.com$/s/^127.0.0.1/10.0.0.11/' /etc/hosts
  for host; do
    mkdir "$WORLD/host-$host"
    ip netns add "host-$host"
    ip link add "to-$host" up master lan type veth peer name eth0 netns "host-$host"
    on_neighbor "$host" "ip address add 10.0.0.$host/24 dev eth0; ip link set eth0 up; ip link set lo up"
  done
}

# on_neighbor N COMMANDS: runs the commands on that machine, in its folder $WORLD/host-N.
on_neighbor() {
  env -C "$WORLD/host-$1" HOME="$WORLD/host-$1" nsenter --net="/run/netns/host-$1" unshare --uts bash -ec "hostname host-$1; $2"
}

# The program is built already. Other tests run what `cargo install` and `cargo xtask` do.
cargo() {
  case "$1" in
    run) authmesh "${@:3}" ;;
    install) test -f "$REPOSITORY/${!#}/src/main.rs" ;;
    xtask) ;;
    *) return 1 ;;
  esac
}

# Everyone is root on a machine of their own.
sudo() { "$@"; }

# Starts a real login server at https://login.example.com.
provider() {
  server provider 8700 <<< 'cd "$WORLD/node" && node keys.mjs keys.json 1 &&
    exec node idp.mjs --keys keys.json --port 8700 --control 8701 --issuer https://login.example.com'
  cp "$REPOSITORY/tests/manual/machine/login.conf" "$WORLD/tls/server.conf"
  server tls 443 <<< 'exec nginx -p "$WORLD/tls" -e stderr -c nginx.conf'
}

# proxy LISTEN SED: starts nginx with the published configuration, after these changes.
proxy() {
  sed -e 's/${LISTEN}/'"$1/" -e 's/${AUTHMESH}/127.0.0.1:8400/' -e 's/${UPSTREAM}/127.0.0.1:3000/' "$REPOSITORY/docs/snippets/nginx.conf" |
    sed "$2" > "$WORLD/proxy/server.conf"
  server proxy 8080 <<< 'exec nginx -p "$WORLD/proxy" -e stderr -c nginx.conf'
}

# token [AUDIENCE] [CLIENT] [CURL_ARGUMENTS]: gets a token of alice, or of another client.
token() {
  local client=${2:-alice}
  curl -sS https://login.example.com/token -d grant_type=client_credentials -d "client_id=$client" -d "client_secret=$client-test-secret" \
    -d scope=orders:read --data-urlencode "resource=${1:-urn:orders-api}" "${@:3}" | sed -n 's/.*"access_token":"\([^"]*\)".*/\1/p'
}

# status CURL_ARGUMENTS: prints only the status.
status() { curl -s -o /dev/null -w '%{http_code}\n' "$@"; }

# Starts a Redis at rediss://redis.example.com:6379.
shared_redis() {
  # On a busy machine, the TLS handshake of `doctor` takes longer than the default allows.
  export AUTHMESH_REDIS_CONNECT_TIMEOUT=10s
  server shared-redis 6379 <<< 'exec redis-server --port 0 --tls-port 6379 --tls-auth-clients no --save "" \
    --tls-cert-file "$WORLD/world.pem" --tls-key-file "$WORLD/world.key" --tls-ca-cert-file "$WORLD/authority.pem"'
}

# Starts the API of a Kubernetes that has no machines.
kubernetes() {
  mkdir -p ~/.kube
  server kubernetes 6443 <<< 'exec "$PYTHON" "$REPOSITORY/tests/chart/tools/cluster.py" 6443 ~/.kube/config'
}

# Starts the program of the pod `authmesh-0`, with the files that it mounts.
pod() {
  local secrets=/run/secrets/authmesh
  mkdir -p $secrets/new
  kubectl -n auth get configmap authmesh -o 'jsonpath={.data.authmesh\.toml}' > /etc/authmesh/authmesh.toml
  kubectl -n auth get secret authmesh-key-ring -o 'jsonpath={.data.key-ring}' | base64 -d > $secrets/new/key-ring
  kubectl -n auth get secret authmesh-admin -o 'jsonpath={.data.token}' | base64 -d > $secrets/new/admin-token
  chmod 600 $secrets/new/*
  # The kubelet also replaces the files whole. A running node would report one that is half written.
  mv $secrets/new/* $secrets
  server authmesh 8400 <<< 'exec kubectl -n auth exec authmesh-0 -- authmesh serve'
}

# Starts a PostgreSQL at db.example.com, with the user `auth`. It refuses to run as root.
database() {
  local data=/var/lib/database owner programs
  programs=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1)
  unprivileged() { "$@"; }
  owner=$(id -un)
  if [ "$owner" = root ]; then
    owner=nobody
    unprivileged() { setpriv --reuid=nobody --clear-groups -- "$@"; }
  fi
  install -d -m 700 -o "$owner" "$data"
  install -m 600 -o "$owner" "$WORLD/world.key" "$WORLD/world.pem" /var/lib/
  (cd / && unprivileged "$programs/initdb" -D "$data" --auth=trust --username=auth --no-sync --encoding=UTF8 --locale=C > /dev/null)
  server database 5432 <<< 'cd / && unprivileged "$programs/postgres" -D "$data" -k "" -c fsync=off -c ssl=on \
    -c ssl_cert_file=/var/lib/world.pem -c ssl_key_file=/var/lib/world.key'
  (cd / && until "$programs/createdb" -h 127.0.0.1 -U auth auth 2> /dev/null; do sleep 0.1; done)
}

# Starts a registry of images at registry.example.com.
registry() {
  printf 'version: 0.1\nhttp: { addr: 127.0.0.1:5000 }\nstorage: { filesystem: { rootdirectory: /var/lib/registry } }\n' > "$WORLD/registry.yml"
  server registry 5000 <<< 'exec docker-registry serve "$WORLD/registry.yml"'
}

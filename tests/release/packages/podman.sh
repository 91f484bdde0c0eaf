# shellcheck shell=bash
# Makes `docker` run Podman on the machine of `tests/manual/machine/world.sh`. That machine has its own network, /etc,
# /run and /var/lib, so its firewall rules and published ports end with it. The login server must be running, and
# $STORAGE is the folder for images and volumes.

# Podman looks up processes by their IDs on this machine.
mount -t proc proc /proc
# Podman keeps its locks here.
mount -t tmpfs tmpfs /dev/shm

# A container cannot reach the machine's loopback address, so the login server gets a second address.
login_address=192.0.2.1
ip address add $login_address/32 dev lo
echo "$login_address login.example.com" > /etc/containers/hosts
sed -i "s/server_name login.example.com;/& listen $login_address:443 ssl;/" "$WORLD/tls/server.conf"
server tls 443 <<< 'exec nginx -p "$WORLD/tls" -e stderr -c nginx.conf'

# These settings need no systemd, no overlay file system, and no right to raise limits.
export CONTAINERS_CONF=/etc/containers/containers.conf CONTAINERS_STORAGE_CONF=/etc/containers/storage.conf
cat > $CONTAINERS_CONF << END
[containers]
base_hosts_file = "/etc/containers/hosts"
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
log_driver = "k8s-file"
volumes = ["/etc/ssl/certs/ca-certificates.crt:/etc/ssl/certs/ca-certificates.crt:ro"]

[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
pull_policy = "never"
runtime = "runc"
END
cat > $CONTAINERS_STORAGE_CONF << END
[storage]
driver = "vfs"
graphroot = "$STORAGE"
runroot = "/run/containers/storage"
END

ln -s "$(command -v podman)" "$WORLD/bin/docker"
# The control group of a container would outlive the machine.
trap 'docker rm --all --force --time 0 > /dev/null' EXIT

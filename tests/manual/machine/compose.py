"""Prints shell commands that start the containers of compose.yaml as programs: `compose.py REPOSITORY`."""

import re
import shlex
import sys

import yaml

# Where each container answers once it is ready.
PORTS = {"nginx": 8080, "redis": 6390, "authmesh": 8502, "service": 3000}

repository = sys.argv[1]
with open(f"{repository}/compose.yaml") as file:
    services = yaml.safe_load(file)["services"]
assert services.keys() == PORTS.keys(), services.keys()
for name in PORTS:
    service = services[name]
    # The reader's machine has one network, too.
    assert name == "nginx" or service["network_mode"] == "service:nginx", name
    variables = " ".join(f"{key}={shlex.quote(value)}" for key, value in service.get("environment", {}).items())
    mounts = {}
    for volume in service.get("volumes", []):
        source, target, mode = volume.split(":")
        assert mode == "ro", volume
        mounts[target] = f"{repository}/{source}"
    if name == "nginx":
        # The image fills variables into templates.
        with open(mounts["/etc/nginx/templates/default.conf.template"]) as file:
            text = file.read()
        for key, value in service["environment"].items():
            text = re.sub(rf"\$(\{{{key}\}}|{key}\b)", value, text)
        print(f'cat > "$WORLD/proxy/server.conf" <<\'NGINX\'\n{text}\nNGINX')
        command = 'nginx -p "$WORLD/proxy" -e stderr -c nginx.conf'
    else:
        words = [mounts.get(word, word) for word in service["command"]]
        command = shlex.join(["authmesh", *words] if name == "authmesh" else words)
    print(f"server {name} {PORTS[name]} <<'COMMAND'\n{variables} exec {command}\nCOMMAND")
    if name == "authmesh":
        print(f"export {variables}")

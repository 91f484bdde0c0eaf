"""Creates the volumes of a pod as folders, and keeps those of Secrets and ConfigMaps up to date."""

import base64
import os
import time
from pathlib import Path

from rig.api import Api, Object


class MissingSourceError(Exception):
    """An object or a key that a volume needs does not exist yet."""


class Volumes:
    def __init__(self, api: Api, pod: Object, pod_directory: Path) -> None:
        self._api, self._spec, self._pod_directory = api, pod["spec"], pod_directory
        self._namespace_path = f"/api/v1/namespaces/{pod['metadata']['namespace']}"
        self._contents: dict[str, dict[str, bytes]] = {}
        self._token: bytes | None = None
        # The folder of each volume, by its name.
        self.folders: dict[str, Path] = {}

    def refresh(self) -> None:
        for volume in self._spec.get("volumes", []):
            name = volume["name"]
            if name not in self.folders:
                self.folders[name] = self._create_folder(volume)
            if definition := volume.get("projected") or volume.get("secret") or volume.get("configMap"):
                sources = definition.get("sources", [volume])
                files = {path: data for source in sources for path, data in self._read(source).items()}
                if files != self._contents.get(name):
                    write_atomically(self.folders[name], files, definition["defaultMode"])
                    self._contents[name] = files

    def read_variables(self, container: Object) -> list[Object]:
        """Returns a container's `env`, with the values from ConfigMaps and from the Secrets in its `envFrom`."""
        secrets = [self._read({"secret": source["secretRef"]}) for source in container.get("envFrom", [])]
        variables = [{"name": name, "value": value.decode()} for secret in secrets for name, value in secret.items()]
        for variable in container.get("env", []):
            if not (reference := variable.get("valueFrom", {}).get("configMapKeyRef")):
                variables.append(variable)
            elif (value := self._read({"configMap": reference}).get(reference["key"])) is not None:
                variables.append({"name": variable["name"], "value": value.decode()})
            elif not reference.get("optional"):
                raise MissingSourceError(f"the key {reference['key']} does not exist")
        return variables

    def _create_folder(self, volume: Object) -> Path:
        folder: Path = self._pod_directory / volume["name"]
        if claim := volume.get("persistentVolumeClaim"):
            volume_name = self._get("persistentvolumeclaims", claim["claimName"])["spec"]["volumeName"]
            folder = Path("volumes", volume_name).absolute()
        group = self._spec["securityContext"].get("fsGroup", 0)
        folder.mkdir(exist_ok=True)
        os.chown(folder, 0, group)
        folder.chmod((0o775 if claim else 0o777) | (0o2000 if group else 0))
        return folder

    def _read(self, source: Object) -> dict[str, bytes]:
        if projection := source.get("serviceAccountToken"):
            return {projection["path"]: self._account_token()}
        if reference := source.get("secret"):
            data = self._get("secrets", reference.get("secretName") or reference["name"]).get("data", {})
            values = {key: base64.b64decode(value) for key, value in data.items()}
        elif reference := source.get("configMap"):
            values = {key: text.encode() for key, text in self._get("configmaps", reference["name"])["data"].items()}
        else:
            return {}
        try:
            return {item["path"]: values[item["key"]] for item in reference.get("items", [])} or values
        except KeyError as key:
            raise MissingSourceError(f"the key {key} does not exist") from None

    def _account_token(self) -> bytes:
        if not self._token:
            account = self._spec["serviceAccountName"]
            request = self._api.call("POST", f"{self._namespace_path}/serviceaccounts/{account}/token", {"spec": {}})
            if not request:
                raise MissingSourceError(f"serviceaccounts/{account} does not exist")
            self._token = str(request["status"]["token"]).encode()
        return self._token

    def _get(self, collection: str, name: str) -> Object:
        if found := self._api.call("GET", f"{self._namespace_path}/{collection}/{name}"):
            return found
        raise MissingSourceError(f"{collection}/{name} does not exist")


def write_atomically(folder: Path, files: dict[str, bytes], mode: int) -> None:
    """Replaces all files at once by switching the link `..data`, as the kubelet does."""
    version = folder / f"..{time.time_ns()}"
    version.mkdir()
    for name, data in files.items():
        (version / name).write_bytes(data)
        (version / name).chmod(mode)
        if not (folder / name).is_symlink():
            (folder / name).symlink_to(f"..data/{name}")
    (folder / "..new").symlink_to(version.name)
    (folder / "..new").replace(folder / "..data")

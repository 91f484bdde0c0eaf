"""`authmesh revoke` also terminates logins and refresh tokens at Hydra."""

import pytest

from harness.manual import with_issuer
from harness.nodes import Cluster, Node, Revocation
from harness.processes import Sandbox
from harness.waiting import wait_for_next_second
from hydra.guide import read_guide
from hydra.server import Hydra


@pytest.mark.parametrize("subject", ["carol", "google|carol+shop@example.com&x=1"], ids=["plain", "punctuation"])
def test_user(hydra: Hydra, sandbox: Sandbox, token_format: str, subject: str) -> None:
    config, client = read_guide(hydra, token_format)
    cluster, login, bystander = Cluster(sandbox, config), hydra.sign_in(client, subject), hydra.sign_in(client)
    assert cluster.verdicts(login.token, bystander.token) == ["200", "200"]
    assert cluster.first.revoke("--subject", subject) == Revocation(0, "ended")
    cluster.wait_for([login.token, bystander.token], ["401 revoked", "200"])
    assert not hydra.refresh(login)
    assert hydra.refresh(bystander)

    wait_for_next_second()
    again = hydra.sign_in_again(login)
    assert not again.was_remembered
    assert cluster.verdicts(again.token) == ["200"]


def test_session(hydra: Hydra, sandbox: Sandbox, token_format: str) -> None:
    """Hydra cannot revoke the refresh tokens of one session, and the receipt says so."""
    config, client = read_guide(hydra, token_format)
    cluster, laptop = Cluster(sandbox, config), hydra.sign_in(client)
    phone = hydra.sign_in(client, laptop.subject)
    assert cluster.first.revoke("--session", laptop.session_id) == Revocation(2, "partly ended")
    cluster.wait_for([laptop.token, phone.token], ["401 revoked", "200"])
    assert hydra.refresh(laptop)
    assert [hydra.sign_in_again(login).was_remembered for login in (laptop, phone)] == [False, True]


def test_public_address_in_place_of_the_admin_address_is_reported(hydra: Hydra, sandbox: Sandbox) -> None:
    config, client = read_guide(hydra, "jwt")
    node, login = Node(sandbox, with_issuer(config, preset={"admin": hydra.issuer})).start(), hydra.sign_in(client)
    assert node.run("doctor").returncode == 1
    assert node.revoke("--subject", login.subject) == Revocation(2, "failed")
    assert node.revoke("--session", login.session_id) == Revocation(2, "failed")
    assert node.verdict(login.token) == "401 revoked"

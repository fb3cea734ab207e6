"""The procedures of docs/kubernetes.md. Each function has a namespace, and yields its steps."""

import json
import re
import time
from collections.abc import Iterator

from .commands import run, wait_until
from .site import LEASE_SECONDS, MANIFEST, REPOSITORY, Site, block, for_one_node

OVERLAY = "packaging/kustomize/production/kustomization.yaml"
INSTALL = "kubectl apply --filename packaging/kubernetes/lockd.yaml"
RESTART = "kubectl rollout restart"
UPDATE_SECRET = "kubectl replace"

# How many holders of another namespace each hang has.
HOLDERS = 40


def last_release() -> str:
    """Returns the manifest of the last release, whose commit the changelog names."""
    changelog = (REPOSITORY / "CHANGELOG.md").read_text()
    commit = re.findall(r"^Commit `(\w+)`", changelog, flags=re.M)[0]
    return for_one_node(run("git", "-C", REPOSITORY, "show", f"{commit}:{MANIFEST}"))


def image_of(manifest: str) -> str:
    return str(re.findall(r"image: (\S+)", manifest)[0])


def install(site: Site) -> None:
    if site.namespace != "default":
        site.create_namespace(site.namespace)
    site.follow(INSTALL)
    site.wait_until_whole()
    site.add_clients()


def operate(site: Site) -> Iterator[str]:
    yield "install the plain manifest"
    install(site)
    for client in site.clients:
        client.shell("lockc status")  # succeeds only if it reaches every member

    yield "evict a member, and be refused a second one"
    def evict(pod: str) -> str:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        path = f"/api/v1/namespaces/{site.namespace}/pods/{pod}/eviction"
        return site.shell(f"kubectl create --raw {path} -f - 2>&1 <<<'{json.dumps(eviction)}' || :")

    before = site.pod_ids()
    assert "Success" in evict("lockd-1")
    assert "TooManyRequests" in evict("lockd-2")
    wait_until("the pod is replaced", lambda: site.pod_ids() - before)
    site.wait_until_whole()

    yield "replace a lost volume"
    volume = site.get("pvc/data-lockd-2", ".spec.volumeName")
    site.follow("members remove lockd-2", "kubectl delete pvc data-lockd-2 --wait=false")
    site.wait_until_whole()
    assert site.get("pvc/data-lockd-2", ".spec.volumeName") != volume

    yield "renew the certificates, and restart the members"
    before = site.pod_ids()
    secret = site.get("secret/lockd-tls", ".data")
    site.follow("lockc cert renew", UPDATE_SECRET, RESTART)
    assert site.get("secret/lockd-tls", ".data") != secret
    site.wait_until_whole()
    assert not before & site.pod_ids()
    site.expect_undisturbed_clients()

    yield "take a backup, and restore the cluster from a survivor"
    [client, _] = site.clients
    job = "lockc run -q --once v1 --remember forever app/job -- echo runs"
    assert client.shell(job) == "runs\n"
    site.follow("lockc backup")
    [backup] = site.directory.glob("backup-*.json")
    assert "app/job" in backup.read_text()
    site.follow("--dry-run &&", "--wait 30s", "for member in lockd-1 lockd-2")
    site.clients = []
    site.wait_until_whole()
    assert client.shell(job) == ""


def resize(site: Site) -> Iterator[str]:
    def set_replicas(count: int) -> None:
        site.edit(MANIFEST, r"replicas: \d", f"replicas: {count}")
        site.kubectl("apply", f"--filename={MANIFEST}")

    def list_servers(count: int) -> None:
        servers = ",".join(f"lockd-{it}.lockd:5100" for it in range(count))
        site.edit(MANIFEST, r"value: lockd-0.*", f"value: {servers}")
        site.kubectl("apply", f"--filename={MANIFEST}")
        site.kubectl("rollout", "status", "statefulset", "lockd")

    yield "grow to five members"
    install(site)
    site.follow("lockc cert server", UPDATE_SECRET)
    set_replicas(5)
    site.follow("lockd-4; do\n    until")
    list_servers(5)
    site.wait_until_whole(5)

    yield "return to three"
    list_servers(3)
    site.wait_until_available(5)
    site.follow("members remove lockd-4")
    set_replicas(3)
    site.follow("delete pvc data-lockd-3")
    site.wait_until_whole()


def upgrade(site: Site) -> Iterator[str]:
    yield "install the last release"
    current = site.manifest.read_text()
    site.manifest.write_text(last_release())
    install(site)

    yield "the rollout from it waits for a member that is down, and resumes by itself"
    site.signal("lockd-0", "STOP")
    site.wait_until_available(2)
    site.manifest.write_text(current)
    site.kubectl("apply", f"--filename={MANIFEST}")
    site.expect_no_replacement()
    site.signal("lockd-0", "CONT")
    site.kubectl("rollout", "status", "statefulset", "lockd")
    site.wait_until_whole()
    for pod in ["lockd-0", "lockd-1", "lockd-2"]:
        assert site.get(f"pod/{pod}", ".spec.containers[0].image") == image_of(current)
    site.expect_undisturbed_clients()

    yield "the control: without the budget that the policy reads, such a rollout costs the locks"
    site.kubectl("delete", "pdb", "lockd")
    site.signal("lockd-0", "STOP")
    site.wait_until_available(2)
    site.kubectl("set", "image", "statefulset/lockd", "lockd=lockservice:slow-to-pull")
    clients, site.clients = site.clients, []
    wait_until("the holders lose", lambda: all("holder ended" in it.events() for it in clients))


def overlay(site: Site) -> Iterator[str]:
    yield "install the overlay without cert-manager, with OnDelete"
    site.edit(OVERLAY, r".*/cert-manager\n", "")
    site.edit(OVERLAY, r"\.\./components/prometheus-operator", "../../kubernetes/on-delete")
    site.follow("kubectl create namespace", "for name in app", "kubectl apply --kustomize")
    site.wait_until_whole()
    for name in ["app", "operator", "prometheus"]:
        assert site.get(f"secret/lockservice-{name}", ".data")
    site.add_clients("app")

    yield "the rollout script waits for a member that hangs in a ready pod"
    before = site.pod_ids()
    site.signal("lockd-2", "STOP")
    site.kubectl("rollout", "restart", "statefulset", "lockd")
    rollout = site.start_rollout()
    rollout.wait_for("waiting until the cluster is whole")
    assert site.pod_ids() == before

    yield "it needs the consent of the budget, and the right to evict"
    site.kubectl("patch", "pdb", "lockd", '--patch={"spec": {"maxUnavailable": 0}}')
    site.signal("lockd-2", "CONT")
    rollout.wait_for("the disruption budget protects")
    site.shell("""
        kubectl create role reader --verb=get,list --resource=pods,statefulsets
        kubectl create rolebinding reader --role=reader --user=reader
    """)
    site.start_rollout("--as=reader").expect_exit(1)

    yield "two runs of it replace each pod once"
    site.kubectl("patch", "pdb", "lockd", '--patch={"spec": {"maxUnavailable": 1}}')
    rollouts = [rollout, site.start_rollout()]
    for it in rollouts:
        it.expect_exit(0)
    assert not before & site.pod_ids()
    created = site.kubectl("get", "events", "--field-selector=reason=Scheduled", "--output=json")
    pods = [it["involvedObject"]["name"] for it in json.loads(created)["items"]]
    assert [pods.count(f"lockd-{it}") for it in range(3)] == [2, 2, 2], pods


def hang(site: Site, hangs: int) -> Iterator[str]:
    install(site)
    [_, distant] = site.clients
    for turn in range(hangs):
        yield f"the leader hangs under young holders of another namespace, {turn + 1} of {hangs}"
        distant.hold({f"young-{it}": f"app/young/{it}" for it in range(HOLDERS)})
        wait_until("all hold their locks", lambda: len(distant.events()) == 1 + HOLDERS)
        servers = site.wait_until_whole()["servers"]
        [leader] = [it["address"].split(".")[0] for it in servers if it["role"] == "leader"]
        site.signal(leader, "STOP")
        time.sleep(LEASE_SECONDS + 2)
        site.signal(leader, "CONT")
        lost = [it for it in distant.events() if it.endswith("ended")]
        assert not lost, distant.shell("cat /tmp/log")
        distant.shell("kill $(cat /tmp/young-*.pid)")
        wait_until("all have ended", lambda: len(distant.events()) == 1 + 2 * HOLDERS)
        distant.shell("sed -i /^young/d /tmp/events")


def apply_only(site: Site) -> Iterator[str]:
    """What the API server alone decides."""
    yield "the CronJob of the manual meets the restricted level"
    site.create_namespace(site.namespace)
    recipe = block("kind: CronJob", "jobs.md")
    site.kubectl("apply", "--warnings-as-errors", "--filename=-", stdin=recipe)

    yield "an installation needs no cluster-scoped rights"
    site.edit(MANIFEST, "replicas: 3", "replicas: 0")
    site.shell("""
        kubectl create role tenant --verb='*' --resource=services,pdb,statefulsets
        kubectl create rolebinding tenant --role=tenant --user=tenant
        for option in --filename --kustomize; do
            kubectl apply --as=tenant $option packaging/kubernetes
            kubectl delete --as=tenant $option packaging/kubernetes
        done
    """)

    yield "either kind of apply can change to OnDelete and back"
    def render(**fields: object) -> str:
        (site.directory / "kustomization.yaml").write_text(
            json.dumps({"resources": ["packaging/kubernetes"], **fields})
        )
        return site.kubectl("kustomize", ".")

    def strategy(side: str, objects: str) -> str:
        site.kubectl("apply", side, "--filename=-", stdin=objects)
        return site.get("statefulset/lockd", ".spec.updateStrategy.type")

    rolling = render()
    on_delete = render(components=["packaging/kubernetes/on-delete"])
    for side in ["--server-side=false", "--server-side=true"]:
        assert strategy(side, rolling) == "RollingUpdate"
        if side.endswith("true"):
            site.follow('"type": "OnDelete"')
        assert strategy(side, on_delete) == "OnDelete"
        if side.endswith("true"):
            assert strategy(side, rolling) == "OnDelete"
            site.follow('"updateStrategy": null')
        assert strategy(side, rolling) == "RollingUpdate"
        site.kubectl("delete", "--filename=-", stdin=rolling)

    yield "the policy finds a renamed budget, and ignores other budgets"
    def is_protected(pod: str) -> bool:
        controller = "system:serviceaccount:kube-system:statefulset-controller"
        delete = f"kubectl delete pod {pod} --dry-run=server --as={controller} 2>&1 || :"
        return "budget protects this pod" in site.shell(delete)

    def set_ready(pod: str, is_ready: bool) -> None:
        status = {"status": {"conditions": [{"type": "Ready", "status": str(is_ready)}]}}
        patch = ["patch", "pod", pod, "--subresource=status", f"--patch={json.dumps(status)}"]
        wait_until(f"{pod} exists", lambda: site.kubectl(*patch))

    # No scheduler has this name, so no kubelet overwrites the pods' status.
    site.edit(MANIFEST, "replicas: 0", "replicas: 3")
    site.edit(MANIFEST, r"( +)automountService", r"\1schedulerName: none\n\g<0>")
    site.kubectl("create", "pdb", "other", "--selector=app=other", "--min-available=1")
    site.kubectl("apply", "--filename=-", stdin=render(namePrefix="my-"))
    for number in range(3):
        set_ready(f"my-lockd-{number}", number > 0)
    wait_until("a ready pod is protected", lambda: is_protected("my-lockd-2"))
    assert not is_protected("my-lockd-0")
    set_ready("my-lockd-0", True)
    wait_until("the pod may be replaced", lambda: not is_protected("my-lockd-2"))

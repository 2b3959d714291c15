"""The image, the compose file and the manifests, without a container engine.

buildah builds the image. A container is its command in a chroot of the image, which is read-only, with the user of
the image and with a network namespace of its own.
"""

import json
import re
import urllib.request

from common import PACKAGES, PACKAGING, TOOLS, WORK, attempt, background, mount_system, overlay, run, sql, stop, until

CONDA = TOOLS / "conda/bin"


class Engine:
    def __init__(self):
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        buildah = "buildah", "--storage-driver=vfs", f"--root={WORK}/images", f"--runroot={WORK}/buildah"
        base = run(*buildah, "from", "scratch")
        run(*buildah, "add", base, TOOLS / "root", "/")
        run(*buildah, "commit", "--rm", base, "base")
        run(*buildah, "bud", "--isolation=chroot", "--pull-never", "--build-arg=BASE=base", "--tag=shardforge", PACKAGES / "image")
        self.settings = json.loads(run(*buildah, "inspect", "--type=image", "shardforge"))["OCIv1"]["config"]
        self.files = run(*buildah, "mount", run(*buildah, "from", "--pull-never", "shardforge"))
        self.hosts, self.started = {}, 0
        run("ip", "link", "add", "bridge0", "up", "type", "bridge")
        run("ip", "address", "add", "10.9.0.254/24", "dev", "bridge0")
        # Clients use the same names.
        (WORK / "hosts").touch()
        run("mount", "--bind", WORK / "hosts", "/etc/hosts")

    def volume(self, name, path):
        """Returns a named volume. A new one is a copy of the folder that it covers."""
        folder = WORK / f"volume-{name}"
        if not folder.exists():
            run("cp", "-a", self.files + path, folder)
        return folder

    def start(self, host, words, volumes, variables=()):
        """Starts a container at a new address. Returns its process, and the prefix for further commands in it."""
        self.started += 1
        name, self.hosts[host] = f"c{self.started}", f"10.9.0.{self.started}"
        (WORK / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{ip} {it}\n" for it, ip in self.hosts.items()))
        run("ip", "netns", "add", name)
        run("ip", "link", "add", name, "up", "master", "bridge0", "type", "veth", "peer", "eth0", "netns", name)
        run("ip", "-n", name, "-batch", "-", input=f"address add {self.hosts[host]}/24 dev eth0\nlink set eth0 up\nlink set lo up\n")
        root = overlay(self.files, name)
        (root / "etc/hosts").touch()
        run("mount", "-o", "remount,bind,ro", root)
        mount_system(root)
        for path, source in {"/etc/hosts": WORK / "hosts", **volumes}.items():
            run("mount", "--bind", source, f"{root}{path}")
        inside = ["nsenter", f"--net=/run/netns/{name}", "chroot", f"--userspec={self.settings['User']}", root]
        inside += ["env", "-i", "-C", self.settings["WorkingDir"], *self.settings["Env"], *variables]
        return background(host, *inside, *self.settings["Entrypoint"], *words), inside


def answers(host, path="/readyz", port=9090):
    return urllib.request.urlopen(f"http://{host}:{port}{path}", timeout=5).status == 200


def image():
    engine = Engine()
    assert engine.settings["User"] == "10001:10001"
    [path] = engine.settings["Volumes"]
    volume = engine.volume("data", path)
    for statement, expected in ("create table t as select 42 a", ""), ("table t", "42"):
        node, inside = engine.start("db", engine.settings["Cmd"], {path: volume})
        until("the node", lambda: answers("db"))
        assert sql(volume / "shardforge-data", statement, "host=db") == expected
        assert "n1" in run(*inside, "shardforge", "status")
        assert run(*inside, "shardforge", "sql", "--format", "csv", "-c", "table t").split() == ["a", "42"]
        stop(node)


def survives_a_restart(nodes, start, hosts, data, options=""):
    """Writes through one node while another is down. That one returns at a new address, and must have the row."""
    sql(data, "create table t (a int)", f"host={hosts[0]} {options}")
    stop(nodes[hosts[1]][0])
    sql(data, "insert into t values (42)", f"host={hosts[2]} {options}")
    nodes[hosts[1]] = start(hosts[1])
    until("the restarted node", lambda: answers(hosts[1]))
    assert sql(data, "table t", f"host={hosts[1]} {options}") == "42"


def compose():
    found = run(CONDA / "docker-compose", "-f", PACKAGING / "compose.yaml", "config", "--format=json")
    services, engine = json.loads(found)["services"], Engine()
    assert {service["image"] for service in services.values()} == {image_name()}

    def start(host):
        volumes = {it["target"]: engine.volume(it["source"], it["target"]) for it in services[host]["volumes"]}
        return engine.start(host, services[host]["command"], volumes)

    nodes = {host: start(host) for host in services}
    for host, (_, inside) in nodes.items():
        until(f"the health check of {host}", lambda: attempt(*inside, *services[host]["healthcheck"]["test"][1:]).returncode == 0)
        until(host, lambda: answers(host))
        for port in services[host]["ports"]:
            assert f":{port['target']} " in run(*inside[:2], "ss", "-Hltn", "src", "0.0.0.0")
    data = WORK / "volume-data1/shardforge-data"
    until("the password", (data / "cluster/security/postgres.password").exists)
    assert run(*nodes["node1"][1], "shardforge", "sql", "--format", "csv", "-c", "select 42 a").split() == ["a", "42"]
    survives_a_restart(nodes, start, list(services), data)


def image_name():
    return run(PACKAGES / "image/shardforge", "--version").replace(" ", ":")


def api_server():
    """Starts etcd and kube-apiserver. Returns the command line of kubectl."""
    urls = [f"--{kind}-client-urls=http://127.0.0.1:2379" for kind in ("listen", "advertise")] + ["--listen-peer-urls=http://127.0.0.1:2380"]
    background("etcd", CONDA / "etcd", f"--data-dir={WORK}/etcd", *urls)
    run("openssl", "genrsa", "-out", WORK / "accounts.key", "2048")
    (WORK / "tokens").write_text("test,test,test,system:masters\n")
    flags = f"""--etcd-servers=http://127.0.0.1:2379 --cert-dir={WORK}/api --token-auth-file={WORK}/tokens
        --service-account-key-file={WORK}/accounts.key --service-account-signing-key-file={WORK}/accounts.key
        --service-account-issuer=test --advertise-address=10.9.0.254 --service-cluster-ip-range=10.8.0.0/24"""
    server = background("apiserver", CONDA / "kube-apiserver", *flags.split())
    kubectl = [CONDA / "kubectl", "--kubeconfig=/dev/null", f"--cache-dir={WORK}/kubectl", "--server=https://127.0.0.1:6443"]
    kubectl += ["--token=test", "--insecure-skip-tls-verify"]
    until("kube-apiserver", lambda: attempt(*kubectl, "get", "namespace", "default").returncode == 0, 300)
    return server, kubectl


def kubernetes():
    engine = Engine()
    server, kubectl = api_server()
    run(*kubectl, "label", "namespace", "default", "pod-security.kubernetes.io/warn=restricted")
    apply = "apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "-o", "json", "-f", PACKAGING / "kubernetes"
    items = json.loads(run(*kubectl, *apply))["items"]
    [nodes] = (item["spec"] for item in items if item["kind"] == "StatefulSet")
    [service] = (item["spec"] for item in items if item["metadata"]["name"] == nodes["serviceName"])
    assert service["publishNotReadyAddresses"] and nodes["podManagementPolicy"] == "Parallel"

    # The commands of the page create the secret.
    page = (PACKAGING.parent / "docs/operations/packages.md").read_text()
    [commands] = re.findall(r"```sh\n(shardforge cert init.*?)kubectl apply", page, re.S)
    functions = f'kubectl() {{ {" ".join(map(str, kubectl))} "$@"; }}; PATH={PACKAGES}/image:$PATH\n'
    run("bash", "-ec", functions + commands, cwd=WORK)
    [secret] = (volume["secret"] for volume in nodes["template"]["spec"]["volumes"])
    keys = json.loads(run(*kubectl, "get", "secret", secret["secretName"], "-o", "json"))["data"]
    assert "ca.key" not in keys
    server.kill()
    run_pods(engine, nodes, keys, secret["defaultMode"])


def run_pods(engine, nodes, keys, mode):
    """Runs the pods of the StatefulSet as a kubelet would, and then one more."""
    pod = nodes["template"]["spec"]
    [container], group = pod["containers"], pod["securityContext"]["fsGroup"]
    assert container["image"] == image_name()
    (WORK / "secret").mkdir()
    for key in keys:
        run("install", "-g", group, "-m", f"{mode:o}", WORK / "certs" / key, WORK / "secret")

    def start(host):
        values = {}
        expand = lambda text: re.sub(r"\$\((\w+)\)", lambda found: values[found[1]], text)
        fields = {"metadata.labels['apps.kubernetes.io/pod-index']": re.search(r"\d+", host)[0]}
        for it in container["env"]:
            values[it["name"]] = expand(it["value"]) if "value" in it else fields[it["valueFrom"]["fieldRef"]["fieldPath"]]
        run("install", "-d", "-g", group, "-m", "2775", WORK / host)
        volumes = {it["mountPath"]: WORK / {"data": host, "certs": "secret"}[it["name"]] for it in container["volumeMounts"]}
        return engine.start(host, map(expand, container["args"]), volumes, [f"{name}={value}" for name, value in values.items()])

    def wait_for_probes(host):
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        for kind in "startupProbe", "livenessProbe", "readinessProbe":
            probe = container[kind]["httpGet"]
            until(f"the {kind} of {host}", lambda: answers(host, probe["path"], ports[probe["port"]]))

    *hosts, further = (f"shardforge-{nodes['ordinals']['start'] + n}.{nodes['serviceName']}" for n in range(nodes["replicas"] + 1))
    pods = {host: start(host) for host in hosts}
    for host in hosts:
        wait_for_probes(host)
    data, verified = WORK / hosts[0] / "shardforge-data", f"sslmode=verify-full sslrootcert={WORK}/certs/ca.crt"
    until("the password", (data / "cluster/security/postgres.password").exists)
    assert run(*pods[hosts[0]][1], "shardforge", "sql", "--format", "csv", "-c", "select 42 a").split() == ["a", "42"]
    survives_a_restart(pods, start, hosts, data, verified)
    start(further)
    wait_for_probes(further)
    assert sql(data, "select a, (select count(*) from shardforge_nodes) from t", f"host={further} {verified}") == "42|4"

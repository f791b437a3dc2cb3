//! The examples of `docs/api.md`, with clients that know only the `.proto` files.

use super::*;

const SHAPE: Shape = Shape { managers: 1, workers: 0 };

/// The page with the paths of the lab, after its user was created.
fn open(lab: &Lab) -> anyhow::Result<Guide<'_>> {
    lab.import_with("nginx", &[r#"CMD ["serve"]"#])?;
    let mut guide = Guide::open(lab, "../api")?;
    let (socket, proto) = (lab.dir("m1")?.join("shoal.sock"), concat!(env!("CARGO_MANIFEST_DIR"), "/../proto"));
    for block in &mut guide.blocks {
        *block = block.replace("/run/shoal/shoal.sock", &socket.to_string_lossy());
        *block = block.replace("/usr/share/shoal/proto", proto).replace("$MANAGER", M1);
    }
    guide.next("m1", "")?;
    Ok(guide)
}

/// Creates the key `own` of this kind in a self-signed certificate with this subject.
fn own_key(kind: &str, subject: &str) -> String {
    format!(
        "mkdir -p own; cp robot/ca.pem own
         openssl req -x509 -nodes -newkey {kind} -subj '{subject}' -keyout own/key.pem -out own/cert.pem 2>/dev/null"
    )
}

/// Runs Python with the function `connect` of the example, and the channels `root` and `own`.
fn python(guide: &Guide<'_>, lines: &str) -> anyhow::Result<Output> {
    let socket = guide.lab.dir("m1")?.join("shoal.sock");
    let head = format!(
        "exec(open('deploy.py').read().split('with connect')[0])
from shoal.v1 import dispatcher_pb2, dispatcher_pb2_grpc, users_pb2, users_pb2_grpc
root, own = connect('unix://{}', None), connect('{M1}:2377', Path('own'))\n",
        socket.display()
    );
    fs::write(guide.dir.join("step.py"), head + lines)?;
    guide.sh("m1", "/usr/bin/python3 step.py")
}

#[test]
fn python_deploys_at_the_socket_and_as_a_confined_user() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        let mut guide = open(lab)?;
        guide.next("m1", "")?;
        guide.next("m1", "")?;
        let as_user = guide.blocks[0].clone();
        ensure!(guide.next("m1", "")?.contains("/24"));
        ensure!(guide.sh("m1", "shoal exec shop_web.1 wget -qO- http://shop_web")?.success()?.contains("web"));
        let refused = guide.sh("m1", &format!("exec 2>&1; ! {}", as_user.replace(" shop ", " bank2 ")))?.success()?;
        ensure!(refused.contains("PERMISSION_DENIED"), "{refused}");
        let audit = guide.sh("m1", "shoal audit --user robot; shoal audit --user robot --refused")?.success()?;
        ensure!(audit.contains("CreateService") && audit.contains("bank2_net"), "{audit}");

        the_smallest_requests_give_the_specs_of_the_flags(&guide)?;
        a_key_is_a_users_once_it_is_registered_and_never_a_nodes(&guide)
    })
}

fn the_smallest_requests_give_the_specs_of_the_flags(guide: &Guide<'_>) -> anyhow::Result<()> {
    let flags = "--restart-condition on-failure --update-failure-action rollback --rollback-order start-first -p 81:80";
    let create = "shoal service create -d --no-resolve-image";
    let lines = format!("{create} --name a nginx; {create} --name b {flags} nginx; {}", own_key("ed25519", "/CN=a"));
    guide.sh("m1", &lines)?.success()?;
    let compare = "
control = control_pb2_grpc.ControlStub(root)
spec_of = lambda name: control.ListServices(control_pb2.ListServicesRequest(services=[name])).services[0].spec
more = dict(restart={'condition': 'on-failure'}, update={'failure_action': 'rollback'}, rollback={'order': 'start-first'},
    publish=[{'published': 81, 'target': 80}])
for name, fields in [('a', {}), ('b', more)]:
    expected = spec_of(name)
    control.RemoveService(control_pb2.RemoveServiceRequest(service=name))
    spec = types_pb2.ServiceSpec(name=name, container={'image': 'nginx'}, **fields)
    assert not control.CreateService(control_pb2.CreateServiceRequest(spec=spec, revision=REVISION)).warnings
    assert spec_of(name) == expected, (spec_of(name), expected)
for name, fields, expected in [('c', {}, 10_000), ('d', {'stop_grace_ms': 0}, 0)]:
    spec = types_pb2.ServiceSpec(name=name, replicas=0, container={'image': 'nginx', **fields})
    assert not control.CreateService(control_pb2.CreateServiceRequest(spec=spec)).warnings
    assert spec_of(name).container.stop_grace_ms == expected, spec_of(name)";
    python(guide, compare)?.success().map(drop)
}

fn a_key_is_a_users_once_it_is_registered_and_never_a_nodes(guide: &Guide<'_>) -> anyhow::Result<()> {
    let steps = "
import hashlib, subprocess
def code(call, request):
    try:
        return call(request, timeout=20) and 'OK'
    except grpc.RpcError as error:
        return error.code().name
health = lambda: code(own.unary_unary('/grpc.health.v1.Health/Check'), b'')
of_hosts = lambda: code(dispatcher_pb2_grpc.DispatcherStub(own).ReportStatus, dispatcher_pb2.ReportStatusRequest())
assert [health(), of_hosts()] == ['UNAUTHENTICATED'] * 2, [health(), of_hosts()]
public = subprocess.check_output('openssl pkey -in own/key.pem -pubout -outform der'.split())
key = users_pb2.AddKeyRequest(user='robot', digest=hashlib.sha256(public).hexdigest(), life_ms=600_000)
users_pb2_grpc.UsersStub(root).AddKey(key)
assert users_pb2_grpc.UsersStub(own).GetCaller(users_pb2.GetCallerRequest()).name == 'robot'
assert [health(), of_hosts()] == ['OK', 'INVALID_ARGUMENT'], [health(), of_hosts()]";
    for kind in ["ed25519", "ec -pkeyopt ec_paramgen_curve:P-256"] {
        guide.sh("m1", &own_key(kind, "/CN=node-1/OU=manager"))?.success()?;
        python(guide, steps)?.success().context(kind)?;
    }
    Ok(())
}

#[test]
#[ignore = "needs grpcurl: tests/scripts/newer.sh"]
fn grpcurl_finds_the_api_by_reflection() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        let mut guide = open(lab)?;
        guide.blocks.drain(..3);
        let grpcurl = format!("grpcurl() {{ '{}' \"$@\"; }}", newer("grpcurl")?.display());
        // The health service notices within a second that the new cluster has a leader.
        let checks =
            guide.blocks[0].lines().take_while(|line| !line.contains("CreateNetwork")).collect::<Vec<_>>().join("\n");
        eventually("it serves", SETTLE_TIMEOUT, || {
            guide.sh("m1", &format!("{grpcurl}\n{{ {checks}\n}} | grep '\"SERVING'"))?.success()
        })?;
        let said = guide.next("m1", &grpcurl)?;
        ensure!(["shoal.v1.Users", "\"SERVING\"", "/24"].iter().all(|it| said.contains(it)), "{said}");
        ensure!(!said.contains("shoal.v1.Raft"), "{said}");
        guide.end()
    })
}

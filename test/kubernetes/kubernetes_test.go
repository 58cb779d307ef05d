//go:build linux

package kubernetes

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The chart's sidecars have the versions that TestKubernetes runs.
func TestSidecarVersions(t *testing.T) {
	mod, err := os.ReadFile("../../tools/sidecars/go.mod")
	check(t, err)
	images := sidecars(t)
	for _, name := range []string{"provisioner", "resizer", "snapshotter"} {
		m := regexp.MustCompile(`external-` + name + `/v\d+ (\S+)`).FindSubmatch(mod)
		if m == nil || !strings.HasSuffix(images["csi-"+name], ":"+string(m[1])) {
			t.Errorf("the chart has %q, and tools/sidecars/go.mod %q", images["csi-"+name], m)
		}
	}
}

func TestKubernetes(t *testing.T) {
	if os.Getenv("STRAKE_KUBERNETES") == "" {
		t.Skip("make kubernetes runs it")
	}
	t.Setenv("CI", "true") // whatever is missing fails the test
	n := startNode(t)
	n.step("earlier chart", earlierChart)
	n.step("provision", provision)
	n.step("expand", expand)
	n.step("attributes", attributes)
	n.step("snapshot and clone", snapshotAndClone)
	n.step("upgrade", upgrade)
	n.step("repair", repair)
	n.step("fsGroup", fsGroup)
	n.step("whole volume", wholeVolume)
	n.step("grow", grow)
	n.step("delete", node.clear)
	n.step("uninstall", node.uninstall)
	n.step("cluster", cluster)
	n.step("leader", leader)
	n.step("lost disk", lostDisk)
	n.step("delete in the cluster", node.clear)
}

// earlier is a commit whose chart lets nodes mount by address only.
const earlier = "06149d78da1a352f72146ed8335a3c92f5571328"

// A release of an earlier chart upgrades, and its claims, which were made for NFS, are mounted with the token.
func earlierChart(n node) {
	old := n.t.TempDir()
	n.sh("git -C %q archive %s:deploy/helm/strake | tar -x -C %q", here(n.t, "../.."), earlier, old)
	n.disks(1)
	values := "--set image.tag=one"
	for _, name := range []string{"provisioner", "resizer", "snapshotter"} {
		values += ",sidecars." + name + "=" + sidecars(n.t)["csi-"+name]
	}
	n.helm(old, values+",server.clients={10.77.0.0/24}")
	n.claim("old", "1Gi", "")
	n.await("pv/"+n.volumeOf("old"), "{.spec.csi.volumeAttributes.protocol}=nfs")
	n.sh("%s mkdir --data /data --volume kubernetes /csi/volumes/%s/data/before", strake(0), n.volumeOf("old"))

	n.helm(chart, "--set image.tag=one")
	n.start(pod{name: "old", claim: "old"})
	n.expect("old", "ls /data", "before")
	n.remove("pod/old")
}

func provision(n node) {
	n.claim("data", "16Mi", "")
	n.await("pv/"+n.volumeOf("data"), "{.spec.csi.volumeAttributes.protocol}=fuse")
	n.start(pod{name: "a", claim: "data"})
	n.in("a", "echo monday >/data/day; sync /data/day")
	n.sh("%s cat --volume kubernetes /csi/volumes/%s/data/day | grep -x monday", strake(0), n.volumeOf("data"))

	// A pod's address admits it to nothing.
	server := n.sh("kubectl -n strake get pod strake-server-0 -o 'jsonpath={.status.podIP}'")
	n.expect("a", "for p in 7420 2049 564 10809; do if nc "+server+" $p -e true; then echo $p; fi; done", "7420")
	n.sh(`url=$(kubectl -n strake get secret strake-server-mounts -o 'jsonpath={.data.url-1}' | base64 -d)
		test "$(curl -sk -o /dev/null -w '%%{http_code}' "$url/v1/ls/?volume=kubernetes")" = 401`)
}

func expand(n node) {
	const write = "dd if=/dev/urandom of=/data/big bs=1M count=24 conv=fsync"
	if _, err := n.try("kubectl exec a -- %s", write); err == nil || !strings.Contains(err.Error(), "quota") {
		n.t.Fatalf("24 MiB into a claim of 16: %v", err)
	}
	n.sh(`kubectl patch pvc data -p '{"spec":{"resources":{"requests":{"storage":"64Mi"}}}}'`)
	n.await("pvc/data", "{.status.capacity.storage}=64Mi")
	n.in("a", write+"; rm /data/big")
}

func attributes(n node) {
	n.apply("{apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, metadata: {name: small}, driverName: csi.strakefs.github.io, parameters: {compression: zstd-9}}")
	n.sh(`kubectl patch pvc data -p '{"spec":{"volumeAttributesClassName":"small"}}'`)
	n.await("pvc/data", "{.status.currentVolumeAttributesClassName}=small")
	n.sh("%s info --volume kubernetes /csi/volumes/%s/data | grep zstd-9", strake(0), n.volumeOf("data"))
}

func snapshotAndClone(n node) {
	n.apply(`{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: monday},
 spec: {volumeSnapshotClassName: strake, source: {persistentVolumeClaimName: data}}}`)
	n.await("volumesnapshot/monday", "{.status.readyToUse}=true")
	n.in("a", "echo tuesday >/data/day; sync /data/day")
	n.claim("restored", "64Mi", "dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: monday}")
	n.claim("clone", "64Mi", "dataSource: {kind: PersistentVolumeClaim, name: data}")
	n.start(pod{name: "restored", claim: "restored"}, pod{name: "clone", claim: "clone"})
	n.expect("restored", "cat /data/day", "monday")
	n.expect("clone", "cat /data/day; echo friday >/data/day", "tuesday")
	n.expect("a", "cat /data/day", "tuesday")
	n.remove("pod/restored pod/clone")
}

// The upgrade replaces the pods of the driver and of the server.
func upgrade(n node) {
	n.writing("data", func() { n.helm(chart, "--set image.tag=two") })
	n.expect("a", "cat /data/day", "tuesday")
}

// The process behind the mounts dies. Its repair must outlast the pods that had it first.
func repair(n node) {
	n.in("a", "mkdir /data/sub; echo below >/data/sub/file; sync /data/sub/file")
	n.start(pod{name: "b", claim: "data"},
		pod{name: "sub", claim: "data", mounts: "{name: data, mountPath: /data, subPath: sub}, {name: data, mountPath: /day, subPath: day}"})
	n.sh(`kill -KILL $(cat /sys/fs/cgroup/strake-mounts/cgroup.procs)`)
	n.until("kubectl exec a -- cat /data/day; kubectl exec b -- cat /data/day; kubectl exec sub -- cat /data/file /day")
	n.remove("pod/a")
	n.expect("b", "echo b >/data/by; cat /data/day", "tuesday")
	n.start(pod{name: "c", claim: "data"})
	n.expect("c", "cat /data/by", "b")
	n.expect("sub", "cat /data/file /day", "below\ntuesday")
	if twice := n.sh(`awk '$5 ~ "^/var/lib/kubelet/pods/" && seen[$5]++' /proc/1/mountinfo`); twice != "" {
		n.t.Errorf("mounts lie on others:\n%s", twice)
	}
	n.remove("pod/sub")
	n.expect("c", "cat /data/sub/file", "below")
	n.remove("pod/b pod/c")
}

// A pod's fsGroup is applied once, and not by a walk at every start.
func fsGroup(n node) {
	const user = "runAsUser: 1000, runAsGroup: 1000, fsGroup: 2000"
	n.claim("group", "16Mi", "")
	n.start(pod{name: "root", claim: "group"})
	n.in("root", "umask 077; echo root >/data/root")
	n.start(pod{name: "first", claim: "group", security: user})
	n.expect("first", "echo first >>/data/root; umask 077; touch /data/own; stat -c %g:%a /data/own", "2000:600")
	n.start(pod{name: "second", claim: "group", security: user})
	n.expect("second", "stat -c %g:%a /data/own", "2000:600")
	n.remove("pod/root pod/first pod/second")
}

// kubelet unstages a claim that has the same device and root as the driver's own mount.
func wholeVolume(n node) {
	n.apply(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: whole},
 spec: {storageClassName: strake, capacity: {storage: 1Gi}, accessModes: [ReadWriteMany], claimRef: {namespace: default, name: whole},
  csi: {driver: csi.strakefs.github.io, volumeHandle: whole, volumeAttributes: {path: /kubernetes, protocol: fuse}}}}`)
	n.claim("whole", "1Gi", "volumeName: whole")
	n.start(pod{name: "whole", claim: "whole"})
	n.in("whole", "ls /data/csi/volumes")
	n.remove("pod/whole")
	n.unstaged()
	n.remove("pvc/whole pv/whole")
}

// three are the values of a cluster on one node.
const three = "server.replicas=3,server.antiAffinity=preferred"

// A single server becomes a cluster as the manual says.
func grow(n node) {
	n.disks(2)
	n.sh("%s trash empty --volume kubernetes", strake(0)) // it would keep its one copy
	_, err := n.try("helm upgrade strake %q -n strake --reuse-values --set %s", here(n.t, chart), three)
	if err == nil || !strings.Contains(err.Error(), "delete statefulset strake-server") {
		n.t.Fatalf("an upgrade that the StatefulSet cannot follow: %v", err)
	}
	n.writing("data", func() {
		n.remove("-n strake statefulset strake-server")
		n.helm(chart, "--set image.tag=two,"+three)
	})
	n.survivesAnyNode()
	if _, err := n.try("helm upgrade strake %q -n strake --reuse-values --set server.replicas=1", here(n.t, chart)); err == nil || !strings.Contains(err.Error(), "set server.replicas=3") {
		n.t.Fatalf("an upgrade that takes the majority away: %v", err)
	}
}

func (n node) survivesAnyNode() {
	n.t.Helper()
	n.until("%s cluster check", strake(0))
}

func cluster(n node) {
	n.disks(3)
	n.helm(chart, "--set image.tag=one,"+three)
	n.survivesAnyNode()
	n.await("-n strake pdb/strake-server", "{.status.disruptionsAllowed}=1")
	n.sh(`log=$(kubectl -n strake logs strake-server-0 -c server); ! grep 'shown once' <<<"$log"`)
	n.claim("data", "64Mi", "")
}

// The leader's pod is deleted, and then all pods are replaced in turn, while a pod writes.
func leader(n node) {
	n.writing("data", func() {
		name := n.sh(`%s cluster status | awk '$2 == "leader" { print $1 }'`, strake(0))
		n.remove("-n strake --grace-period 1 pod/" + name)
		n.survivesAnyNode()
		n.helm(chart, "--set image.tag=two,"+three)
	})
	n.survivesAnyNode()
}

// The first pod loses its volume. It must not create a second store, and is replaced as the manual says.
func lostDisk(n node) {
	n.start(pod{name: "a", claim: "data"})
	sum := n.in("a", "dd if=/dev/urandom of=/data/file bs=1M count=4 conv=fsync; sha256sum </data/file")
	n.disks(1)
	n.sh("kubectl -n strake delete pvc/data-strake-server-0 pod/strake-server-0 --timeout %v", patience)
	n.until("kubectl -n strake logs strake-server-0 -c server | grep 'cluster invite --replace strake-server-0'")
	n.until(`invite=$(%s cluster invite --replace strake-server-0)
		kubectl -n strake patch secret strake-server-join -p "{\"stringData\": {\"strake-server-0\": \"$invite\"}}"`, strake(1))
	n.survivesAnyNode()
	n.sh(`test "$(%s cat --volume kubernetes %s | sha256sum)" = %q`, strake(0), filepath.Join("/csi/volumes", n.volumeOf("data"), "data/file"), sum)
}

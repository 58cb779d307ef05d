//go:build linux

package kubernetes

import (
	"fmt"
	"strconv"
)

const chart = "../../deploy/helm/strake"

func (n node) apply(format string, args ...any) {
	n.t.Helper()
	n.sh("kubectl apply -f - <<'END'\n%s\nEND", fmt.Sprintf(format, args...))
}

// disks makes volumes of the node for the pods of the server.
func (n node) disks(count int) {
	for range count {
		n.sh(`kubectl create -f - <<END
{apiVersion: v1, kind: PersistentVolume, metadata: {generateName: disk-, labels: {disk: server}},
 spec: {storageClassName: disk, capacity: {storage: 100Gi}, accessModes: [ReadWriteOnce], hostPath: {path: $(mktemp -d -p /var/lib)}}}
END`)
	}
}

// helm installs or upgrades the release, and waits until all its pods are new and ready.
func (n node) helm(chart, values string) {
	n.t.Helper()
	n.sh(`helm upgrade --install strake %q -n strake --create-namespace --set server.deploy=true,server.storage.className=disk,image.pullPolicy=Never,sidecars.pullPolicy=Never %s
		kubectl -n strake rollout status statefulset,daemonset --timeout %v`, here(n.t, chart), values, patience)
}

// uninstall removes the release and its data.
func (n node) uninstall() {
	n.sh("helm uninstall strake -n strake; kubectl delete namespace strake; kubectl delete pv -l disk=server")
}

// claim makes a claim with more fields in its spec, and waits until it has its volume.
func (n node) claim(name, size, more string) {
	n.t.Helper()
	n.apply(`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %q},
 spec: {storageClassName: strake, accessModes: [ReadWriteMany], resources: {requests: {storage: %s}}, %s}}`, name, size, more)
	n.await("pvc/"+name, "{.status.phase}=Bound")
}

func (n node) await(object, jsonpath string) {
	n.t.Helper()
	n.sh("kubectl wait %s --for 'jsonpath=%s' --timeout %v", object, jsonpath, patience)
}

// pod has a claim at /data, unless it has other mounts.
type pod struct {
	name, claim string
	mounts      string // of the volume "data"
	security    string // fields of its securityContext
	script      string // "": it sleeps
}

// start makes pods, and waits until they run.
func (n node) start(pods ...pod) {
	n.t.Helper()
	for _, p := range pods {
		if p.mounts == "" {
			p.mounts = "{name: data, mountPath: /data}"
		}
		n.apply(`{apiVersion: v1, kind: Pod, metadata: {name: %q},
 spec: {restartPolicy: Never, terminationGracePeriodSeconds: 1, automountServiceAccountToken: false, securityContext: {%s},
  containers: [{name: main, image: "busybox:test", imagePullPolicy: Never, command: [sh, -ec, %q], volumeMounts: [%s]}],
  volumes: [{name: data, persistentVolumeClaim: {claimName: %q}}]}}`, p.name, p.security, p.script+"\nexec sleep 1000000", p.mounts, p.claim)
	}
	for _, p := range pods {
		n.await("pod/"+p.name, "{.status.phase}=Running")
	}
}

// remove deletes objects, and waits until they are gone.
func (n node) remove(objects string) {
	n.t.Helper()
	n.sh("kubectl delete %s --timeout %v", objects, patience)
}

// in runs a script, which has no single quote, in a pod.
func (n node) in(pod, script string) string {
	n.t.Helper()
	return n.sh("kubectl exec %s -- sh -ec '%s'", pod, script)
}

// expect is in for a script whose output is known.
func (n node) expect(pod, script, want string) {
	n.t.Helper()
	if got := n.in(pod, script); got != want {
		n.t.Fatalf("in %s, %q gives %q, want %q", pod, script, got, want)
	}
}

// strake is the command that runs strake in a pod of the server.
func strake(pod int) string {
	return fmt.Sprintf("kubectl -n strake exec strake-server-%d -c server -- strake", pod)
}

// writing runs disturb while a pod appends numbers to a file that it keeps open, and syncs each. The pod must see no
// error, and the server must have every number once.
func (n node) writing(claim string, disturb func()) {
	n.t.Helper()
	n.start(pod{name: "writer", claim: claim, script: `exec 3>/data/numbers; i=0
		until [ -e /tmp/stop ]; do i=$((i+1)); echo $i >&3; sync /data/numbers; echo $i >/tmp/n; mv /tmp/n /tmp/last; sleep 0.2; done; touch /tmp/stopped`})
	const progress = `kubectl exec writer -- sh -c 'until [ -e /tmp/last ]; do sleep 1; done; a=$(cat /tmp/last); while [ $(cat /tmp/last) -lt $((a+3)) ]; do sleep 1; done'`
	n.sh(progress)
	disturb()
	n.sh(progress)
	last, err := strconv.Atoi(n.in("writer", "touch /tmp/stop; until [ -e /tmp/stopped ]; do sleep 1; done; cat /tmp/last"))
	check(n.t, err)
	n.sh("%s cat --volume kubernetes /csi/volumes/%s/data/numbers | cmp - <(seq %d)", strake(0), n.volumeOf(claim), last)
	n.remove("pod/writer")
}

func (n node) volumeOf(claim string) string {
	return n.sh("kubectl get pvc %s -o 'jsonpath={.spec.volumeName}'", claim)
}

// unstaged waits until kubelet has given up all volumes.
func (n node) unstaged() {
	n.t.Helper()
	n.until(`test -z "$(find /var/lib/kubelet/plugins/kubernetes.io/csi -mindepth 2 -maxdepth 2)"`)
}

// clear deletes all pods, claims and snapshots. No volume and no mount may be left of them.
func (n node) clear() {
	n.remove("pods,pvc,volumesnapshots --all")
	n.until(`left=$(kubectl get pv,volumesnapshotcontents -l '!disk' -o name); test -z "$left"`)
	n.until(`left=$(%s ls --volume kubernetes /csi/volumes); echo "$left"; ! grep pvc- <<<"$left"`, strake(0))
	n.unstaged()
	n.until("! grep fuse.strake /proc/1/mountinfo")
}

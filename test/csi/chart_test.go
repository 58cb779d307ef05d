package csi

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// TestChart renders the chart as people install it, and with values that it must refuse.
func TestChart(t *testing.T) {
	harness.Slow(t)
	helm, err := exec.LookPath("helm")
	if err != nil {
		helm = servers.Find(t, "helm")
	}
	const chart = "../../deploy/helm/strake"
	const unquoted = `storageClasses=[{"name": "x", "parameters": {"trash": false, "uid": 1000680000}}]` // as Helm reads a values file
	outside := []string{"--set", "server.url=https://nas:7420", "--set", "server.token=x"}
	inside := []string{"--set", "server.deploy=true", "--set", "server.clients={192.168.10.0/24}"}
	for _, c := range []struct {
		values []string
		want   string // of what is rendered
		lacks  string
		refuse string // or why it is not
	}{
		{values: outside, want: "--nfs=nas:2049"},
		{values: append([]string{"--set", "server.ca=PEM", "--set", "storageClasses[0].parameters.copies=hot:2", "--set", "storageClasses[0].name=x"}, outside...), want: `copies: "hot:2"`},
		{values: append([]string{"--set-json", unquoted}, outside...), want: `trash: "off"`},
		{values: append([]string{"--set-json", unquoted}, outside...), want: `uid: "1000680000"`},
		{values: outside, want: "--protocol=nfs"},
		{values: outside, want: "seLinuxOptions: {type: spc_t"},
		{values: outside, want: "path: /var/lib/kubelet/plugins/csi.strakefs.github.io/socket,", lacks: "path: /var/lib/kubelet/plugins/csi.strakefs.github.io,"},
		{values: outside, want: "--apply-fs-group"},
		{values: append([]string{"--set", "driver.fsGroupPolicy=None"}, outside...), lacks: "--apply-fs-group"},
		{values: append([]string{"--set", "driver.fsGroupChangePolicy=Always"}, outside...), lacks: "--apply-fs-group"},
		{values: append([]string{"--set", "server.nodeToken=y"}, outside...), want: "--protocol=fuse"},
		{values: append([]string{"--set", "server.nodeToken=y", "--set", `server.url=https://nas1:7420\,https://nas2:7420`}, outside[2:]...), want: "--nfs=nas1:2049"},
		{values: append([]string{"--set", "server.nodeToken=y", "--set", `server.url=https://nas1:7420\,https://nas2`}, outside[2:]...), want: "--nbd=nas1:10809,nas2:10809\n"},
		{values: append([]string{"--set", "server.nodeToken=y", "--set", "server.host=nas", "--set", `server.url=https://nas1:7420\,https://nas2`}, outside[2:]...), want: "--nbd=nas:10809\n"},
		{values: append([]string{"--set", "server.nodeTokenSecret.name=mine", "--set", "server.ca=PEM", "--set", "node.alwaysFuse=true"}, outside...), want: "hostPID: true"},
		{values: append([]string{"--set", `server.url=https://nas1:7420\,https://nas2:7420`}, outside[2:]...), refuse: "nodes need a token"},
		{values: append([]string{"--set", "node.alwaysFuse=true"}, outside...), refuse: "needs a token for the nodes"},
		{values: inside, want: "kind: StatefulSet"},
		{values: nil, refuse: "set server.url to the URL of your Strake server"},
		{values: []string{"--set", "server.url=https://nas:7420"}, refuse: "strake token create"},
		{values: inside, want: `clients = ["192.168.10.0/24"]`},
		{values: inside[:2], want: "--always-fuse"},
		{values: append([]string{"--set", "server.config=[s3]"}, inside...), want: "--protocol=nfs"},
		{values: append([]string{"--set", "server.replicas=3"}, inside[:2]...), want: "requiredDuringScheduling"},
		{values: append([]string{"--set", "server.replicas=2"}, inside[:2]...), refuse: "replicas"},
		{values: append([]string{"--set", "server.replicas=3"}, outside...), refuse: "set server.deploy=true"},
		{values: []string{"--set", "server.deploy=true,storageClasses[0].name=x,storageClasses[0].parameters.protocol=nfs"}, refuse: "set server.clients"},
		{values: append([]string{"--set", "server.prots.nfs=1"}, outside...), refuse: "prots"},
		{values: append([]string{"--set", "driver.fsGroupPolicy=Some"}, outside...), refuse: "fsGroupPolicy"},
		{values: append([]string{"--set", "storageClasses[0].name=x,storageClasses[0].parameters.comppression=s2"}, outside...), refuse: "comppression"},
	} {
		out, err := exec.Command(helm, append([]string{"template", "strake", chart, "--namespace", "strake", "--kube-version", "1.30.0"}, c.values...)...).CombinedOutput()
		if (err != nil) != (c.refuse != "") || !strings.Contains(string(out), c.want+c.refuse) {
			t.Errorf("with %q: %v, want %q:\n%s", c.values, err, c.want+c.refuse, out)
		}
		if c.lacks != "" && strings.Contains(string(out), c.lacks) {
			t.Errorf("with %q there is %q:\n%s", c.values, c.lacks, out)
		}
	}
	for _, values := range [][]string{outside, inside} {
		if out, err := exec.Command(helm, append([]string{"lint", "--strict", "--kube-version", "1.30.0", chart}, values...)...).CombinedOutput(); err != nil {
			t.Errorf("helm lint: %v\n%s", err, out)
		}
	}
}

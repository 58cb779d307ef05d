//go:build linux

package gate

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// Under harness.InGroup the files are in a volume of a further group, which S3 sees as one bucket. So policies name
// prefixes in the place of buckets, and the cells with versions run last, when the whole volume has them.

// prefix is what comes before a path at a door that serves all volumes: nothing for the default volume, otherwise
// lead and the name.
func prefix(lead string) string {
	if !harness.InGroup() {
		return ""
	}
	return lead + harness.GroupVolume
}

// inVolume returns a request that names the volume of the files, if it has a field for that.
func inVolume[Req any](req Req) Req {
	if v := reflect.ValueOf(&req).Elem(); v.Kind() == reflect.Struct {
		if f := v.FieldByName("Volume"); f.Kind() == reflect.String {
			f.SetString(prefix(""))
		}
	}
	return req
}

// bucketDir is the directory that has the attributes of the bucket of a top directory.
func bucketDir(top string) string {
	if harness.InGroup() {
		return "/"
	}
	return top
}

// prefixPolicy allows in two top directories what the policy "team" allows in two buckets.
func prefixPolicy(a, b string) string {
	return fmt.Sprintf(`{"Version": "2012-10-17", "Statement": [
		{"Effect": "Allow", "Action": ["s3:GetObject*", "s3:PutObject", "s3:DeleteObject", "s3:DeleteObjectVersion", "s3:AbortMultipartUpload"],
			"Resource": ["arn:aws:s3:::%[1]s/%[2]s/*", "arn:aws:s3:::%[1]s/%[3]s/*"]},
		{"Effect": "Allow", "Action": "s3:ListBucket*", "Resource": "arn:aws:s3:::%[1]s", "Condition": {"StringLike": {"s3:prefix": ["%[2]s/*", "%[3]s/*"]}}}]}`,
		harness.GroupVolume, a[1:], b[1:])
}

// nodeConfig is the part of a node's configuration that names it.
func nodeConfig(number int) string {
	return fmt.Sprintf("[cluster]\nname = \"n%d\"\nlisten = \"127.0.8.%[1]d:7425\"\naddress = \"127.0.8.%[1]d:7425\"\n", number)
}

func (r *rig) command(args ...string) {
	r.t.Helper()
	if out, err := exec.Command(r.program, args...).CombinedOutput(); err != nil {
		r.t.Fatalf("strake %v: %v\n%s", args, err, out)
	}
}

// enterGroup makes the server the first node of a cluster, and mounts a new volume of group 1.
func (r *rig) enterGroup() {
	post(r, "/v1/cluster/init", api.Empty{})
	for n := 2; n <= harness.GroupNodes; n++ {
		data := fmt.Sprint(r.data(), n)
		r.must(os.WriteFile(data+".toml", fmt.Appendf(nil, "%s[rest]\nlisten = \"127.0.8.%d:7420\"\n"+
			"[s3]\nlisten = \"off\"\n[webdav]\nlisten = \"off\"\n[ninep]\nlisten = \"off\"\n[nfs]\nlisten = \"off\"\n", nodeConfig(n), n), 0o600))
		invited, err := call[api.ClusterInvited](r, http.MethodPost, "/v1/cluster/invite", api.ClusterInvite{Role: "full"})
		r.must(err)
		r.command("cluster", "join", invited.Invite, "--data", data, "--config", data+".toml")
		harness.Serve(r.t, exec.Command(r.program, "serve", "--data", data, "--config", data+".toml"))
		if n >= 3 {
			harness.Eventually(r.t, "any node may fail", func() error { return exec.Command(r.program, "cluster", "check", "--data", r.data()).Run() })
		}
	}
	post(r, "/v1/cluster/groups", api.Empty{})
	harness.Eventually(r.t, "group 1 has voters of its own", func() error {
		list, err := call[api.ClusterGroups](r, http.MethodGet, "/v1/cluster/groups", api.Empty{})
		if !slices.ContainsFunc(list.Groups, func(g api.ClusterGroup) bool {
			return g.State == api.GroupOnline && g.Note == "" && slices.Contains(g.Voters, "n5")
		}) {
			return errors.Join(err, fmt.Errorf("%+v", list))
		}
		return nil
	})
	post(r, "/v1/admin/volumes", api.VolumeCreate{Name: harness.GroupVolume, Group: new(uint32(1))})
	r.command("mount", r.localMount(), "--volume", harness.GroupVolume, "--data", r.data())
}

// versionVolume gives the whole volume versions.
func (r *rig) versionVolume() {
	r.must(r.s3.enableVersioning("/"))
	r.versioned = true
}

// due returns the guards of a row whose scenes fit the volume as it is now.
func (r *rig) due(w *row) []guard {
	return slices.DeleteFunc(append([]guard{control}, w.guards...), func(g guard) bool {
		return harness.InGroup() && (w.versioned || g.versioned) != r.versioned
	})
}

// locate returns the target of a request for the volume of the files.
func (s *session) locate(method, target string) string {
	switch {
	case !harness.InGroup():
	case s.base == s3URL && target != "/":
		return prefix("/") + target
	case method == http.MethodPost || !strings.HasPrefix(target, "/v1/"): // the body or the path names it
	case strings.Contains(target, "?"):
		return target + prefix("&volume=")
	default:
		return target + prefix("?volume=")
	}
	return target
}

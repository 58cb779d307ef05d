package daemon

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// atServer makes a request as a command on the server's machine does.
func atServer[Req, Resp any](r *tokenRig, route apiv1.JSON[Req, Resp], req Req) Resp {
	r.t.Helper()
	c := client.Dial("", "", r.s.store.Dir.Path)
	defer c.CloseIdle()
	out, err := client.Invoke(r.t.Context(), c, route, req)
	r.must(err)
	return out
}

func (r *tokenRig) addDrive(name, tier string) {
	r.t.Helper()
	r.want(200, "", r.token("add-"+name, "admin"), "POST", r.s.restURL()+"/v1/admin/drives",
		fmt.Sprintf(`{"name": %q, "path": %q, "tier": %q, "reserve": 1048576}`, name, filepath.Join(r.t.TempDir(), name), tier))
}

// protected compares the copies, daily snapshots and their protection of volumes, as in "hot:2 7 true".
func (r *tokenRig) protected(want map[string]string) {
	r.t.Helper()
	for name, want := range want {
		v, err := r.s.store.Volumes.Get(name)
		r.must(err)
		_, p, err := v.Local.EffectivePolicy(r.t.Context(), fsapi.RootIno)
		r.must(err)
		s, err := r.s.store.Volumes.Schedule(r.t.Context(), v.ID)
		r.must(err)
		if got := fmt.Sprint(policy.Copies(p.Copies).String(), " ", s.Daily, " ", s.Protected); got != want {
			r.t.Errorf("volume %s has %s, want %s", name, got, want)
		}
	}
}

func TestVolumesInheritProtection(t *testing.T) {
	t.Parallel()
	r := newTokenRig(t)
	r.addDrive("second", "hot")
	r.addDrive("far", "cold")
	create := func(name, text string) { atServer(r, apiv1.CreateVolume, api.VolumeCreate{Name: name, Policy: text}) }
	create("early", "")
	create("scratch", "copies=hot:1 trash=off")
	if note := atServer(r, apiv1.AddMirror, api.MirrorReq{}).Note; !strings.Contains(note, "own copies: scratch.") {
		t.Errorf("the mirror says: %s", note)
	}
	atServer(r, apiv1.SetSchedule, api.ScheduleSet{Daily: new(7), Protected: new(true)})
	atServer(r, apiv1.SetPolicy, api.PolicySet{Path: "/", Policy: "trash=3d"})
	create("late", "compression=none")
	create("equal", "copies=hot:2")
	token, volumes := r.token("script", "admin"), r.s.restURL()+"/v1/admin/volumes"
	r.want(200, "can delete its snapshots", token, "POST", volumes, `{"name": "scripted"}`)
	r.protected(map[string]string{"early": "hot:2 7 true", "late": "hot:2 7 true", "scratch": "hot:1 0 false", "scripted": "hot:2 7 false"})

	t.Log("later changes reach all that a volume has not chosen")
	atServer(r, apiv1.SetSchedule, api.ScheduleSet{Volume: "late", Daily: new(7)})
	atServer(r, apiv1.AddMirror, api.MirrorReq{Tier: "cold"})
	atServer(r, apiv1.SetSchedule, api.ScheduleSet{Daily: new(9)})
	r.protected(map[string]string{"late": "hot:2,cold:1 7 true", "equal": "hot:2 9 true", "scripted": "hot:2,cold:1 9 false"})
	r.want(200, "", token, "POST", volumes+"/delete", `{"name": "scripted", "confirm": "scripted"}`)

	t.Log("only the copies are inherited again")
	v := atServer(r, apiv1.SetVolume, api.VolumeSet{Name: "scratch", Policy: new("all=inherit")})
	if !strings.Contains(v.Policy, "copies=hot:2,cold:1 ") || !strings.Contains(v.Policy, "trash=24h") {
		t.Errorf("the policy is %s", v.Policy)
	}
}

func TestVolumesOfEarlierReleaseInherit(t *testing.T) {
	t.Parallel()
	r, ctx := newTokenRig(t), t.Context()
	r.addDrive("second", "hot")
	r.addDrive("far", "cold")
	other, err := r.s.store.Volumes.Get("other")
	r.must(err)
	r.must(r.s.store.Meta.PutSetting(ctx, fmt.Sprint("volume.one-copy.", other.ID+1), []byte("{}")))
	for _, v := range [][2]string{{"chosen", "copies=hot:1"}, {"two", "copies=hot:2"}, {"backups", "trash=off"}} {
		r.must(r.s.store.Volumes.Create(ctx, v[0], "", "", v[1], meta.Quota{}))
	}
	atServer(r, apiv1.SetPolicy, api.PolicySet{Path: "/", Policy: "copies=hot:1:evictable,cold:1"})
	atServer(r, apiv1.SetSchedule, api.ScheduleSet{Daily: new(7)})
	r.protected(map[string]string{
		"photos": "hot:1:evictable,cold:1 7 false", "backups": "hot:1:evictable,cold:1 0 false",
		"chosen": "hot:1 7 false", "two": "hot:2 7 false",
	})
}

func TestLayoutWiderThanItsTier(t *testing.T) {
	t.Parallel()
	r := newTokenRig(t)
	r.addDrive("second", "hot")
	for how, warning := range map[string]string{
		"path":   atServer(r, apiv1.SetPolicy, api.PolicySet{Volume: "photos", Path: "/", Policy: "copies=hot:2+1"}).Warning,
		"set":    atServer(r, apiv1.SetVolume, api.VolumeSet{Name: "other", Policy: new("copies=hot:2+1")}).Warning,
		"create": atServer(r, apiv1.CreateVolume, api.VolumeCreate{Name: "new", Policy: "copies=hot:2+1"}).Warning,
	} {
		if !strings.Contains(warning, "needs 3 drives, and tier hot has 2") || !strings.Contains(warning, "two replicas instead") {
			t.Errorf("%s warns: %q", how, warning)
		}
	}
}

package csi

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/strakefs/strake/internal/client/kernelmount"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Values of the parameter onDelete.
const (
	toTrash = "trash"
	forGood = "delete"
)

// FUSE is the protocol of volumes that processes of Strake mount on the nodes: Options.Mounter.
const FUSE = "fuse"

// Protocols are those by which nodes mount files.
var Protocols = []string{FUSE, kernelmount.NFS, kernelmount.NineP}

// origin begins the parameters by which sidecars of Kubernetes tell for whom a volume is.
const origin = "csi.storage.k8s.io/"

// parameters are what a storage class may say. All but those of the policy are fixed when a
// volume is made.
type parameters struct {
	Volume   string `json:"volume,omitempty"`   // of Strake
	Protocol string `json:"protocol,omitempty"` // by which nodes mount files; "" until the volume is made: the driver's choice
	OnDelete string `json:"on_delete,omitempty"`
	Mode     string `json:"mode,omitempty"` // octal, of the directory
	UID      uint32 `json:"uid,omitempty"`
	GID      uint32 `json:"gid,omitempty"`
	Policy   string `json:"policy,omitempty"` // as `strake policy set` takes it

	// For are the names of the claim and of what else the volume is for.
	For map[string]string `json:"for,omitempty"`
}

// own are the names of parameters that are not of the policy, and how each is read.
var own = map[string]func(p *parameters, v string) (want string){
	"volume": func(p *parameters, v string) string {
		p.Volume = v
		return wantIf(v != "" && !strings.Contains(v, "/"), "the name of a Strake volume")
	},
	"protocol": func(p *parameters, v string) string {
		p.Protocol = v
		return wantIf(slices.Contains(Protocols, v), strings.Join(Protocols, ", "))
	},
	"onDelete": func(p *parameters, v string) string {
		p.OnDelete = v
		return wantIf(v == toTrash || v == forGood, "trash or delete")
	},
	"mode": func(p *parameters, v string) string {
		n, err := strconv.ParseUint(v, 8, 32)
		p.Mode = v
		return wantIf(err == nil && n <= 0o7777, "an octal mode such as 0770")
	},
	"uid": func(p *parameters, v string) string { return number(&p.UID, v) },
	"gid": func(p *parameters, v string) string { return number(&p.GID, v) },
}

func wantIf(ok bool, want string) string {
	if ok {
		return ""
	}
	return want
}

func number(n *uint32, v string) string {
	u, err := strconv.ParseUint(v, 10, 32)
	*n = uint32(u)
	return wantIf(err == nil, "a number")
}

// known are the names of all parameters.
func known() []string {
	names := slices.AppendSeq(policy.Keys(), maps.Keys(own))
	slices.Sort(names)
	return names
}

// readParameters reads those of a class, and those that may change later, which win:
// fsapi.Invalid, with what there is. Volumes lie in the given Strake volume unless the class
// names another.
func readParameters(class, mutable map[string]string, volume string) (parameters, error) {
	p := parameters{Volume: volume, OnDelete: toTrash, Mode: "0777"}
	if _, err := readPolicy(mutable, policy.Keys()); err != nil {
		return p, err
	}
	keys := map[string]string{}
	for name, v := range class {
		read := own[name]
		switch {
		case strings.HasPrefix(name, origin):
			if p.For == nil {
				p.For = map[string]string{}
			}
			p.For[strings.TrimPrefix(name, origin)] = v
		case read != nil:
			if want := read(&p, v); want != "" {
				return p, fsapi.Errorf(fsapi.Invalid, "parameter %s=%s: give %s", name, v, want)
			}
		default:
			keys[name] = v
		}
	}
	maps.Copy(keys, mutable)
	var err error
	p.Policy, err = readPolicy(keys, known())
	return p, err
}

// readPolicy makes the text of a policy of its keys; "" of none. names are what there is, for
// the refusal of others.
func readPolicy(keys map[string]string, names []string) (string, error) {
	var parts []string
	for name, v := range keys {
		if !slices.Contains(policy.Keys(), name) {
			return "", fsapi.Errorf(fsapi.Invalid, "there is no parameter %s: there are %s", name, strings.Join(names, ", "))
		}
		if i := strings.IndexFunc(v, unicode.IsSpace); i >= 0 && strings.Contains(v[i:], "=") { // it could set another key
			return "", fsapi.Errorf(fsapi.Invalid, "parameter %s=%q: write it without blanks", name, v)
		}
		parts = append(parts, name+"="+v)
	}
	if len(parts) == 0 { // as a change, this would take everything away
		return "", nil
	}
	slices.Sort(parts)
	text := strings.Join(parts, " ")
	_, err := policy.ParseChange(text)
	return text, err
}

// same reports whether a volume with these parameters is what the others ask for. Policies may
// change, so they do not count.
func (p *parameters) same(o *parameters) bool {
	return p.Volume == o.Volume && (p.Protocol == o.Protocol || o.Protocol == "") && p.OnDelete == o.OnDelete && p.Mode == o.Mode && p.UID == o.UID && p.GID == o.GID
}

// mode is that of the directory.
func (p *parameters) mode() uint32 {
	n, _ := strconv.ParseUint(p.Mode, 8, 32) // it was checked
	return uint32(n)
}

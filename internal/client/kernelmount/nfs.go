package kernelmount

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
)

// IsNFS reports whether a type in the table of mounts is that of the kernel's NFS client, of any version.
func IsNFS(fstype string) bool { return fstype == NFS || fstype == "nfs4" }

// version is a value of the NFS mount option vers.
type version string

const (
	version3  version = "3"
	version41 version = "4.1"
	version42 version = "4.2"
)

func (v version) is4() bool { return strings.HasPrefix(string(v), "4") }

// attempt is the part of a Plan that differs between versions of NFS.
type attempt struct {
	version version
	options string
	notes   []string
}

// versionsFor returns the NFS versions that the user's mount options allow, in order of preference. rest holds
// the options that do not select a version.
func versionsFor(options string) (versions []version, rest []string) {
	var named version
	var minor string
	var only3 bool
	for o := range strings.SplitSeq(options, ",") {
		switch key, value, _ := strings.Cut(o, "="); key {
		case "":
		case "vers", "nfsvers":
			named = version(value)
		case "v2", "v3", "v4", "v4.0", "v4.1", "v4.2":
			named = version(key[1:])
		case "minorversion":
			minor = value
		default:
			only3 = only3 || needsVersion3(key, value)
			rest = append(rest, o)
		}
	}
	switch {
	case minor != "" && (named == "" || named.is4()):
		return []version{version("4." + minor)}, rest
	case named == "4": // to the kernel that is 4.0, which Strake does not serve
		return []version{version42, version41}, rest
	case named != "":
		return []version{named}, rest
	case only3:
		return []version{version3}, rest
	}
	return []version{version42, version41, version3}, rest
}

// checkSecurity rejects a sec option that allows only Kerberos. The kernel would merely report "access denied".
func checkSecurity(options []string) error {
	for _, o := range options {
		flavors, ok := strings.CutPrefix(o, "sec=")
		if ok && !slices.ContainsFunc(strings.Split(flavors, ":"), func(f string) bool { return !strings.HasPrefix(f, "krb5") }) {
			return fsapi.Errorf(fsapi.Invalid, "%s: the server has no Kerberos. Leave the option out, and use NFS only in a network that you trust", o)
		}
	}
	return nil
}

// needsVersion3 reports whether NFSv4 would reject or ignore a mount option. See nfs(5).
func needsVersion3(key, value string) bool {
	switch key {
	case "lock", "nolock", "acl", "noacl", "udp", "mountport", "mountproto", "mounthost", "mountaddr", "mountvers":
		return true
	case "local_lock":
		return value != "none"
	}
	return key == "proto" && strings.HasPrefix(value, "udp")
}

// planNFS fills in p for the Linux NFS client, with one attempt for each allowed version.
func (m Machine) planNFS(ctx context.Context, t Target, p *Plan) error {
	host := t.Host
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	p.Source = host + ":" + path.Join("/", t.Path)
	common := []string{"hard"}
	if p.Direct = !m.helper("mount.nfs"); p.Direct {
		a, err := lookUp(ctx, t.Host, "ip")
		if err != nil {
			return err
		}
		common = append(common, "addr="+a.String())
	}
	versions, given := versionsFor(t.Options)
	if err := checkSecurity(given); err != nil {
		return err
	}
	for _, v := range versions {
		a := attempt{version: v}
		words := []string{fmt.Sprintf("vers=%s,proto=tcp,port=%d", v, t.Port)}
		if !v.is4() { // Strake serves the MOUNT protocol on the NFS port
			words = append(words, fmt.Sprintf("mountproto=tcp,mountport=%d", t.Port))
		}
		words = append(words, common...)
		if v.is4() && t.Apart {
			words = append(words, "nosharecache")
		}
		if why := m.whyNoLocks(t); !v.is4() && why != "" {
			words, a.notes = append(words, "nolock"), []string{"locks hold only among programs that use this mount: " + why}
		}
		a.options = strings.Join(append(words, given...), ",")
		p.attempts = append(p.attempts, a)
	}
	p.choose(p.attempts[0])
	return nil
}

// whyNoLocks returns the reason why an NFSv3 mount cannot take locks on the server, or "" if it can.
func (m Machine) whyNoLocks(t Target) string {
	switch {
	case !t.Locks:
		return "the server has no lock manager for this machine"
	case !m.canUseNLM():
		return "to share them, install mount.nfs and rpc.statd (Debian, Ubuntu: nfs-common; Fedora: nfs-utils), and start rpcbind"
	}
	return ""
}

func (p *Plan) choose(a attempt) { p.Options, p.Notes = a.options, a.notes }

// Try calls mount with each allowed NFS version, in order of preference, until one succeeds. Other plans get a
// single call. It leaves p set to the last attempt and returns that attempt's error. That is usually the error of
// NFSv3, which distinguishes a missing directory from a missing export.
func (p *Plan) Try(ctx context.Context, mount func(Plan) error) error {
	err := mount(*p)
	first := err
	for i := 1; i < len(p.attempts) && err != nil && !unreachable(err) && ctx.Err() == nil; i++ {
		p.choose(p.attempts[i])
		if err = mount(*p); err == nil && !p.attempts[i].version.is4() {
			p.Refusal = first
		}
	}
	return err
}

// unreachable reports whether a mount failed because the server could not be reached. Such a failure must not
// cause a fallback to NFSv3, which may lack locking.
func unreachable(err error) bool {
	errnos := []syscall.Errno{syscall.ETIMEDOUT, syscall.ECONNREFUSED, syscall.EHOSTUNREACH, syscall.ENETUNREACH}
	return slices.ContainsFunc(errnos, func(e syscall.Errno) bool {
		return errors.Is(err, e) || strings.Contains(strings.ToLower(err.Error()), e.Error()) // mount(8) reports only text
	})
}

// Predict sets p to the attempt that is likely to succeed, so that Command and Fstab print working options. It
// queries the server but mounts nothing. A server that does not reply is assumed to support every version.
func (p *Plan) Predict(ctx context.Context) {
	if len(p.attempts) < 2 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, pingTimeout/5)
	defer cancel()
	lacks4 := p.machine.supports(NFS) && !p.machine.supports("nfs4") && !p.machine.module("nfsv4")
	for _, a := range p.attempts {
		if !a.version.is4() || !lacks4 && !p.refuses(ctx, a.version) {
			p.choose(a)
			return
		}
	}
}

// refuses reports whether the server rejects new clients of version v, which is 4.1 or 4.2. Only EXCHANGE_ID (RFC
// 8881, 18.35) reveals that. The request has deliberately invalid flags, so that the server neither registers a
// client nor logs a refused mount.
func (p Plan) refuses(ctx context.Context, v version) bool {
	m := nfs4.Compound{Minor: 2, Ops: []nfs4.Args{&nfs4.ExchangeIDArgs{Owner: "strake mount --print", Flags: nfs4.ExchangeConfirmed}}}
	if v == version41 {
		m.Minor = 1
	}
	call := rpcmsg.Call{Program: nfs4.Program, Version: nfs4.Version, Procedure: nfs4.ProcCompound, Flavor: rpcmsg.AuthSys, Cred: new(rpcmsg.Sys).Append(nil)}
	results, err := oncrpc.Call(ctx, p.network, p.addr, call, m.Append(nil))
	if failure, ok := errors.AsType[*rpcmsg.ReplyError](err); ok {
		return !failure.Denied && failure.Stat == uint32(rpcmsg.ProgMismatch)
	}
	return err == nil && nfs4.Status(results.Uint32()) == nfs4.ErrMinorVersMismatch
}

// VersionHint says what to do if an NFS mount fails with EPROTONOSUPPORT.
const VersionHint = "the server or this kernel lacks that version of NFS: leave the version out of the options, or give vers=3"

package kernelmount

import (
	"fmt"
	"path"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// macOS is the value of runtime.GOOS on macOS.
const macOS = "darwin"

// planMacOS fills in p for mount_nfs(8) on macOS. All releases support NFSv3, recent ones support 4.1, and none
// supports 4.2. If the server offers this machine no lock manager, locks are local to the machine. The option nfc
// sends names in composed form, as other systems write them. rsize and wsize raise the default of 32 KiB.
func (m Machine) planMacOS(t Target, p *Plan) error {
	if t.Via != NFS {
		return fsapi.Errorf(fsapi.NotSupported, "macOS cannot mount by 9P: use --via nfs")
	}
	host := t.Host
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	p.Source = host + ":" + path.Join("/", t.Path)
	version := "3"
	for o := range strings.SplitSeq(t.Options, ",") {
		if key, value, _ := strings.Cut(o, "="); key == "vers" || key == "nfsvers" {
			version = value
		}
	}
	const common = "resvport,hard,nfc,rsize=1048576,wsize=1048576"
	switch version {
	case "3":
		p.Options = fmt.Sprintf("vers=3,tcp,port=%d,mountport=%[1]d,%s", t.Port, common)
	case "4.1": // t.Options supplies vers; NFSv4 needs neither MOUNT nor NLM
		p.Options = fmt.Sprintf("tcp,port=%d,%s", t.Port, common)
	default:
		return fsapi.Errorf(fsapi.Invalid, "macOS and Strake have no NFS %s in common: give vers=3, or vers=4.1 on a recent macOS", version)
	}
	if version == "3" && !t.Locks {
		p.Options += ",locallocks"
	}
	return nil
}

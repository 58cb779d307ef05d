package cluster

import (
	"testing"

	restclient "github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// TestSambaAtNode: a node that does not lead connects the mounts of Samba's users.
func TestSambaAtNode(t *testing.T) {
	n := newNetwork(t)
	one, two, three := n.machine(), n.machine(), n.machine()
	one.start()
	one.run("cluster", "init", "--manual")
	two.join(one)
	three.join(one)
	one.run("cluster", "voters", "n1", "n2", "n3")
	node := restclient.Dial("", "", two.data)
	for _, path := range []string{"/v1/remote/samba", "/v1/remote/timemachine"} {
		two.until("it opens a session at "+path, func() string {
			list, err := restclient.Call[api.SambaUsers](t.Context(), node, "POST", "/v1/admin/samba", api.SambaSet{Enabled: true})
			if err != nil {
				return err.Error()
			}
			conn, err := node.Upgrade(t.Context(), path+"/"+list.Users[0].ID, api.SessionProtocol)
			if err != nil {
				return err.Error()
			}
			_ = conn.Close()
			return ""
		})
	}
}

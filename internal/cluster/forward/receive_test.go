package forward

import (
	"testing"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A node without keys cannot pass for another machine, nor for this one.
func TestRestrict(t *testing.T) {
	from := member.Caller{NodeID: 4, Address: "10.0.0.4"}
	for _, c := range []struct {
		voter  bool
		v      member.ForwardedClient
		client string // "": refused
	}{
		{true, member.ForwardedClient{Door: "nfs", ClientAddress: "127.0.0.1:700"}, "127.0.0.1:700"},
		{false, member.ForwardedClient{Door: "nfs", ClientAddress: "127.0.0.1:700"}, "10.0.0.4:700"},
		{false, member.ForwardedClient{Door: "nfs", ClientAddress: "[::1]:700"}, "10.0.0.4:700"},
		{false, member.ForwardedClient{Door: "nfs"}, ""},
		{false, member.ForwardedClient{Door: "nfs", ClientAddress: "127.0.0.1:"}, ""},
		{true, member.ForwardedClient{Door: "nfs"}, ""},
		{false, member.ForwardedClient{Door: SocketPort}, ""},
	} {
		v := c.v
		err := restrict(from, c.voter, &v)
		if c.client == "" && err == nil || c.client != "" && (err != nil || v.ClientAddress != c.client) {
			t.Errorf("%+v of a voter (%v): %q, %v (%v)", c.v, c.voter, v.ClientAddress, err, fsapi.KindOf(err))
		}
	}
	if err := restrict(from, true, &member.ForwardedClient{Door: SocketPort}); err != nil {
		t.Error(err)
	}
}

package nfs

import (
	"testing"

	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/test/nfs4c"
)

// TestAskWhetherOffered is what strake mount --print does. It needs no export, and is no refused mount.
func TestAskWhetherOffered(t *testing.T) {
	s := newSite(t)
	s.export(with("/", elsewhere))
	c := nfs4c.New(s.options())
	defer c.Close()
	ok(t, c.Connect(t.Context()))
	_, err := c.Raw(t.Context(), rpcmsg.Sys{}, &nfs4.ExchangeIDArgs{Owner: "who asks", Flags: nfs4.ExchangeConfirmed})
	same(t, "the answer", err, error(nfs4.ErrInval))
}

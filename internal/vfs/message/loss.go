package message

import (
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// OpReportLoss adds a Loss to the volume's record of lost writes. Only nodes may make the call.
const OpReportLoss uint16 = 111

// Loss describes acknowledged writes to a file that a node has given up.
type Loss struct {
	Ino    fsapi.Ino
	Last   fsapi.ContentVersion // of the file after the last of them
	Since  time.Time            // when the server acknowledged the first of them
	Ranges []LostRange
}

// LostRange is a part of a file, in bytes.
type LostRange struct{ Off, N int64 }

// Fields implements Message.
func (m *Loss) Fields(c *Coder) {
	num(c, &m.Ino)
	num(c, &m.Last)
	timestamp(c, &m.Since)
	list(c, &m.Ranges, func(c *Coder, r *LostRange) {
		signed(c, &r.Off)
		signed(c, &r.N)
	})
}

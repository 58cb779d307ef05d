package raft

import (
	"bytes"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// refused fails unless an error says what is wrong.
func refused(t *testing.T, err error) {
	t.Helper()
	switch fsapi.KindOf(err) {
	case fsapi.Corrupt, fsapi.NotSupported, fsapi.Invalid:
	default:
		t.Errorf("an error of kind %q: %v", fsapi.KindOf(err), err)
	}
}

func sampleFrame() frame {
	return frame{
		logState: logState{
			node: 3, hard: hardState{term: 7, vote: 2, commit: 11}, compacted: logPosition{index: 9, term: 6}, tablesID: 1 << 40,
			confIndex: 10, conf: &pb.ConfState{Voters: []uint64{1, 2, 3}, Learners: []uint64{4}},
		},
		last: 12,
		entries: []*pb.Entry{
			{Index: new(uint64(11)), Term: new(uint64(7)), Type: pb.EntryNormal.Enum(), Data: []byte("data")},
			{Index: new(uint64(12)), Term: new(uint64(7)), Type: pb.EntryConfChangeV2.Enum()},
		},
	}
}

func FuzzFrame(f *testing.F) {
	fr := sampleFrame()
	b, _, err := appendFrame(nil, &fr, 32, nil)
	must(f, err)
	f.Add(b[frameHeader:])
	fr.entries = nil
	b, _, err = appendFrame(nil, &fr, 32, nil)
	must(f, err)
	f.Add(b[frameHeader:])
	f.Fuzz(func(t *testing.T, body []byte) {
		fr, at, err := decodeFrame(body)
		if err != nil {
			refused(t, err)
			return
		}
		for i, e := range fr.entries {
			if s := at[i]; s.off < frameHeader || !bytes.Equal(e.Data, body[s.off-frameHeader:s.off-frameHeader+s.len]) {
				t.Fatalf("the data of entry %d is not where it should be", i)
			}
		}
		again, at2, err := appendFrame(nil, &fr, 32, nil)
		must(t, err)
		if cut, ok := cutFrame(again, 32); !ok || len(at2) != len(at) {
			t.Fatal("a frame that was written does not read")
		} else if _, _, err := decodeFrame(cut); err != nil {
			t.Fatal(err)
		}
		if _, ok := cutFrame(again, 33); ok {
			t.Fatal("a frame counts where it was not written")
		}
	})
}

func FuzzFileHeader(f *testing.F) {
	f.Add(fileHeader{number: 3, prevLength: 999}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := decodeHeader(b)
		if err != nil {
			refused(t, err)
		} else if !bytes.Equal(h.encode(), b[:headerLen]) {
			t.Fatal("a header reads as another")
		}
	})
}

func FuzzMessage(f *testing.F) {
	for _, m := range []*pb.Message{
		{Type: pb.MsgApp.Enum(), Index: new(uint64(10)), Entries: sampleFrame().entries},
		{Type: pb.MsgHeartbeat.Enum(), Term: new(uint64(9)), Commit: new(uint64(4))},
		{Type: pb.MsgProp.Enum()},
	} {
		m.From, m.To = new(uint64(1)), new(uint64(2))
		out, err := encodeMessage(m)
		must(f, err)
		f.Add(out.Data)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := decodeMessage(b, only(1), 2)
		if err != nil {
			refused(t, err)
			return
		}
		out, err := encodeMessage(m)
		must(t, err)
		again, err := decodeMessage(out.Data, only(1), 2)
		if err != nil || !proto.Equal(m, again) {
			t.Fatalf("a message reads as another: %v", err)
		}
	})
}

func FuzzEntry(f *testing.F) {
	c, _, err := kv.DecodeCommit(kv.AppendBatch(nil, kv.Batch{Seq: 4, Stamp: 5, Ops: []kv.Op{{Kind: kv.OpPut, Key: []byte("k"), Value: []byte("v")}}}))
	must(f, err)
	f.Add(encodeEntry(7, c))
	f.Add([]byte{7})
	f.Fuzz(func(t *testing.T, b []byte) {
		c, ok, err := decodeEntry(&pb.Entry{Term: new(uint64(7)), Data: b})
		if err != nil {
			refused(t, err)
		} else if ok && !bytes.Equal(encodeEntry(7, c), b) {
			t.Fatal("an entry reads as another")
		}
		if _, ok, _ := decodeEntry(&pb.Entry{Term: new(uint64(8)), Data: b}); ok && bytes.Equal(b[:8], []byte{7, 0, 0, 0, 0, 0, 0, 0}) {
			t.Fatal("a batch of term 7 counts in term 8")
		}
	})
}

func FuzzOffer(f *testing.F) {
	o := snapshotOffer{node: 2, id: 1 << 50, files: []offeredFile{{"MANIFEST-000001", 99}, {"000004.sst", 0}}}
	f.Add(o.encode())
	for _, name := range []string{"../log", "", ".", "a\x00"} {
		o.files[0].name = name
		f.Add(o.encode())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		o, err := decodeOffer(b)
		if err != nil {
			refused(t, err)
			return
		}
		if !bytes.Equal(o.encode(), b) {
			t.Fatal("an offer reads as another")
		}
		for _, f := range o.files {
			if f.name == "" || f.name[0] == '.' || bytes.ContainsAny([]byte(f.name), "/\\\x00") {
				t.Fatalf("a file that would be called %q", f.name)
			}
		}
	})
}

package session

import (
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// callTable gives each operation its handler, and says whether it may run twice or during a grace period.
var callTable = map[uint16]callSpec{
	message.OpLookup:      idempotent(lookup),
	message.OpGetattr:     idempotent(getattr),
	message.OpSetattr:     mutation(setattr).inGraceIf(isReplayedWrite(func(q *message.Setattr) *fsapi.WriteSeq { return &q.Data })),
	message.OpAccess:      idempotent(mayAccess),
	message.OpReadlink:    idempotent(readlink),
	message.OpMknod:       mutation(mknod),
	message.OpCreate:      mutation(create),
	message.OpLink:        mutation(link),
	message.OpUnlink:      mutation(unlink),
	message.OpRmdir:       mutation(rmdir),
	message.OpRename:      mutation(rename),
	message.OpOpen:        atMostOnce(openFile),
	message.OpOpenDir:     atMostOnce(openDir),
	message.OpGetxattr:    idempotent(getxattr),
	message.OpSetxattr:    mutation(setxattr),
	message.OpXattrs:      idempotent(xattrs),
	message.OpListxattr:   idempotent(listxattr),
	message.OpRemovexattr: mutation(removexattr),
	message.OpStatfs:      idempotent(statfs),
	message.OpBatch:       mutation(batch),
	message.OpBatches:     {mutates: true, run: runBatches},
	message.OpSyncfs:      idempotent(syncfs),
	message.OpParent:      idempotent(parent),
	message.OpReadSmall:   {run: readSmallFile, noWait: noWait[message.ReadSmall]},

	message.OpFileAttr:   idempotent(fileAttr),
	message.OpRead:       {run: read},
	message.OpLocate:     {run: locate},
	message.OpWrite:      mutation(write).inGraceIf(isReplayedWrite(func(q *message.Write) *fsapi.WriteSeq { return &q.Data })),
	message.OpStageWrite: {mutates: true, run: stageWrite},
	message.OpResend:     {run: receiveResend, isReclaim: always, ignoresHalt: true},
	message.OpTruncate:   mutation(truncate).inGraceIf(isReplayedWrite(func(q *message.Range) *fsapi.WriteSeq { return &q.Data })),
	message.OpFlush:      atMostOnce(flush),
	message.OpSync:       atMostOnce(syncFile),
	message.OpAllocate:   mutation(allocate),
	message.OpSeek:       idempotent(seek),
	message.OpCopyRange:  mutation(copyRange),
	message.OpGetLock:    idempotent(getLock),
	message.OpSetLock:    {run: atMostOnce(setLock).run, isReclaim: isLockReclaim, ignoresHalt: true, noWait: noWait[message.Lock]},
	message.OpClose:      atMostOnce(closeHandle).inGraceIf(always),

	message.OpReadDir:      idempotent(readDir),
	message.OpReadNames:    idempotent(readNames),
	message.OpSyncDir:      atMostOnce(syncDir),
	message.OpArrive:       {run: idempotent(arrive).run, ignoresHalt: true},
	message.OpHardLinks:    idempotent(hardLinks),
	message.OpCachedResult: idempotent(cachedResult),

	message.OpReopen:      idempotent(reopen).inGraceIf(always),
	message.OpCommit:      idempotent(commit).inGraceIf(always),
	message.OpReclaimed:   idempotent(finishReclaim).inGraceIf(always),
	message.OpReportLoss:  idempotent(reportLoss).inGraceIf(always),
	message.OpBye:         idempotent(bye).inGraceIf(always),
	message.OpRenew:       idempotent(renew),
	message.OpCommits:     idempotent(commitFiles),
	message.OpTrimRecords: idempotent(trimWriteRecords),

	message.OpEnroll:          {run: atMostOnce(enroll).run, ignoresHalt: true},
	message.OpResume:          idempotent(resumeNFSClient).inGraceIf(always),
	message.OpReclaimComplete: {run: idempotent(reclaimComplete).run, ignoresHalt: true},
	message.OpClaim:           {run: atMostOnce(setClaim).run, isReclaim: isResumedClaim, noWait: always},
	message.OpWithdraw:        atMostOnce(withdraw).inGraceIf(always),
	message.OpAbandon:         idempotent(abandon).inGraceIf(always),
	message.OpReclaiming:      idempotent(reclaiming),

	message.OpLeaseDir:  {mutates: true, run: idempotent(leaseDir).run},
	message.OpGrantInos: idempotent(grantInos),
	message.OpDeferred:  atMostOnce(applyDeferred).inGraceIf(always),
}

// inGraceIf lets a call run during a grace period if isReclaim accepts its message.
func (c callSpec) inGraceIf(isReclaim func(head []byte) bool) callSpec {
	c.isReclaim = isReclaim
	return c
}

func always([]byte) bool { return true }

// isReplayedWrite returns a test for data changes that were first made before the restart.
func isReplayedWrite[M any, P messagePtr[M]](data func(P) *fsapi.WriteSeq) func([]byte) bool {
	return func(head []byte) bool {
		q := P(new(M))
		return message.Unmarshal(head, q) == nil && !data(q).AckedAt.IsZero()
	}
}

func isLockReclaim(head []byte) bool {
	var q message.Lock
	return message.Unmarshal(head, &q) == nil && q.Lock.Reclaim
}

package nfs4

// Op is nfs_opnum4.
type Op uint32

// The operations that have arguments and results here.
const (
	OpAccess            Op = 3
	OpClose             Op = 4
	OpCommit            Op = 5
	OpCreate            Op = 6
	OpDelegReturn       Op = 8
	OpGetattr           Op = 9
	OpGetFH             Op = 10
	OpLink              Op = 11
	OpLock              Op = 12
	OpLockT             Op = 13
	OpLockU             Op = 14
	OpLookup            Op = 15
	OpLookupP           Op = 16
	OpNVerify           Op = 17
	OpOpen              Op = 18
	OpOpenDowngrade     Op = 21
	OpPutFH             Op = 22
	OpPutPubFH          Op = 23
	OpPutRootFH         Op = 24
	OpRead              Op = 25
	OpReaddir           Op = 26
	OpReadlink          Op = 27
	OpRemove            Op = 28
	OpRename            Op = 29
	OpRestoreFH         Op = 31
	OpSaveFH            Op = 32
	OpSecinfo           Op = 33
	OpSetattr           Op = 34
	OpVerify            Op = 37
	OpWrite             Op = 38
	OpBackchannelCtl    Op = 40
	OpBindConnToSession Op = 41
	OpExchangeID        Op = 42
	OpCreateSession     Op = 43
	OpDestroySession    Op = 44
	OpFreeStateID       Op = 45
	OpSecinfoNoName     Op = 52
	OpSequence          Op = 53
	OpTestStateID       Op = 55
	OpDestroyClientID   Op = 57
	OpReclaimComplete   Op = 58
	OpAllocate          Op = 59
	OpCopy              Op = 60
	OpDeallocate        Op = 62
	OpSeek              Op = 69
	OpClone             Op = 71
	OpGetXattr          Op = 72
	OpSetXattr          Op = 73
	OpListXattrs        Op = 74
	OpRemoveXattr       Op = 75
	OpIllegal           Op = 10044
)

// In reports whether op is defined in the given minor version, which must be 1 or 2.
func (op Op) In(minor uint32) bool {
	return op >= OpAccess && (op <= OpReclaimComplete || minor >= 2 && op <= OpRemoveXattr)
}

// Args holds the arguments of an operation. It is a pointer to a type such as OpenArgs, or a Bare.
type Args interface {
	Op() Op
	code(c *coder)
}

// Result is the body of an operation's result, which follows its status.
type Result interface{ code(c *coder) }

// Bare is an operation without arguments, or one whose arguments this package does not know.
type Bare Op

// Op implements Args.
func (b Bare) Op() Op { return Op(b) }

func (Bare) code(*coder) {}

// newArgs returns zero arguments for op, or nil if op is not supported.
func newArgs(op Op) Args {
	switch op {
	case OpGetFH, OpLookupP, OpPutPubFH, OpPutRootFH, OpReadlink, OpRestoreFH, OpSaveFH:
		return Bare(op)
	case OpAccess:
		return new(AccessArgs)
	case OpClose:
		return new(CloseArgs)
	case OpCommit:
		return new(CommitArgs)
	case OpCreate:
		return new(CreateArgs)
	case OpDelegReturn:
		return new(DelegReturnArgs)
	case OpGetattr:
		return new(GetattrArgs)
	case OpLink:
		return new(LinkArgs)
	case OpLock:
		return new(LockArgs)
	case OpLockT:
		return new(LockTArgs)
	case OpLockU:
		return new(LockUArgs)
	case OpLookup:
		return new(LookupArgs)
	case OpNVerify:
		return new(NVerifyArgs)
	case OpOpen:
		return new(OpenArgs)
	case OpOpenDowngrade:
		return new(OpenDowngradeArgs)
	case OpPutFH:
		return new(PutFHArgs)
	case OpRead:
		return new(ReadArgs)
	case OpReaddir:
		return new(ReaddirArgs)
	case OpRemove:
		return new(RemoveArgs)
	case OpRename:
		return new(RenameArgs)
	case OpSecinfo:
		return new(SecinfoArgs)
	case OpSetattr:
		return new(SetattrArgs)
	case OpVerify:
		return new(VerifyArgs)
	case OpWrite:
		return new(WriteArgs)
	case OpBackchannelCtl:
		return new(BackchannelCtlArgs)
	case OpBindConnToSession:
		return new(BindConnToSessionArgs)
	case OpExchangeID:
		return new(ExchangeIDArgs)
	case OpCreateSession:
		return new(CreateSessionArgs)
	case OpDestroySession:
		return new(DestroySessionArgs)
	case OpFreeStateID:
		return new(FreeStateIDArgs)
	case OpSecinfoNoName:
		return new(SecinfoNoNameArgs)
	case OpSequence:
		return new(SequenceArgs)
	case OpTestStateID:
		return new(TestStateIDArgs)
	case OpDestroyClientID:
		return new(DestroyClientIDArgs)
	case OpReclaimComplete:
		return new(ReclaimCompleteArgs)
	case OpAllocate:
		return new(AllocateArgs)
	case OpCopy:
		return new(CopyArgs)
	case OpDeallocate:
		return new(DeallocateArgs)
	case OpSeek:
		return new(SeekArgs)
	case OpClone:
		return new(CloneArgs)
	case OpGetXattr:
		return new(GetXattrArgs)
	case OpSetXattr:
		return new(SetXattrArgs)
	case OpListXattrs:
		return new(ListXattrsArgs)
	case OpRemoveXattr:
		return new(RemoveXattrArgs)
	}
	return nil
}

// newResult returns a zero result for op, or nil if a result with status s has no body.
func newResult(op Op, s Status) Result {
	switch {
	case op == OpSetattr:
		return new(Bitmap)
	case s == ErrDenied && (op == OpLock || op == OpLockT):
		return new(LockDenied)
	case s != OK:
		return nil
	}
	switch op {
	case OpAccess:
		return new(AccessRes)
	case OpClose, OpLock, OpLockU, OpOpenDowngrade:
		return new(StateID)
	case OpCommit:
		return new(CommitRes)
	case OpCreate:
		return new(CreateRes)
	case OpGetattr:
		return new(Fattr)
	case OpGetFH:
		return new(GetFHRes)
	case OpLink, OpRemove, OpSetXattr, OpRemoveXattr:
		return new(ChangeInfo)
	case OpOpen:
		return new(OpenRes)
	case OpRead:
		return new(ReadRes)
	case OpReaddir:
		return new(ReaddirRes)
	case OpReadlink:
		return new(ReadlinkRes)
	case OpRename:
		return new(RenameRes)
	case OpSecinfo, OpSecinfoNoName:
		return new(SecinfoRes)
	case OpWrite:
		return new(WriteRes)
	case OpBindConnToSession:
		return new(BindConnToSessionArgs)
	case OpExchangeID:
		return new(ExchangeIDRes)
	case OpCreateSession:
		return new(CreateSessionRes)
	case OpSequence:
		return new(SequenceRes)
	case OpTestStateID:
		return new(TestStateIDRes)
	case OpCopy:
		return new(CopyRes)
	case OpSeek:
		return new(SeekRes)
	case OpGetXattr:
		return new(GetXattrRes)
	case OpListXattrs:
		return new(ListXattrsRes)
	}
	return nil
}

// Op implements Args.
func (*AccessArgs) Op() Op { return OpAccess }

// Op implements Args.
func (*CloseArgs) Op() Op { return OpClose }

// Op implements Args.
func (*CommitArgs) Op() Op { return OpCommit }

// Op implements Args.
func (*CreateArgs) Op() Op { return OpCreate }

// Op implements Args.
func (*DelegReturnArgs) Op() Op { return OpDelegReturn }

// Op implements Args.
func (*GetattrArgs) Op() Op { return OpGetattr }

// Op implements Args.
func (*LinkArgs) Op() Op { return OpLink }

// Op implements Args.
func (*LockArgs) Op() Op { return OpLock }

// Op implements Args.
func (*LockTArgs) Op() Op { return OpLockT }

// Op implements Args.
func (*LockUArgs) Op() Op { return OpLockU }

// Op implements Args.
func (*LookupArgs) Op() Op { return OpLookup }

// Op implements Args.
func (*NVerifyArgs) Op() Op { return OpNVerify }

// Op implements Args.
func (*OpenArgs) Op() Op { return OpOpen }

// Op implements Args.
func (*OpenDowngradeArgs) Op() Op { return OpOpenDowngrade }

// Op implements Args.
func (*PutFHArgs) Op() Op { return OpPutFH }

// Op implements Args.
func (*ReadArgs) Op() Op { return OpRead }

// Op implements Args.
func (*ReaddirArgs) Op() Op { return OpReaddir }

// Op implements Args.
func (*RemoveArgs) Op() Op { return OpRemove }

// Op implements Args.
func (*RenameArgs) Op() Op { return OpRename }

// Op implements Args.
func (*SecinfoArgs) Op() Op { return OpSecinfo }

// Op implements Args.
func (*SetattrArgs) Op() Op { return OpSetattr }

// Op implements Args.
func (*VerifyArgs) Op() Op { return OpVerify }

// Op implements Args.
func (*WriteArgs) Op() Op { return OpWrite }

// Op implements Args.
func (*BackchannelCtlArgs) Op() Op { return OpBackchannelCtl }

// Op implements Args.
func (*BindConnToSessionArgs) Op() Op { return OpBindConnToSession }

// Op implements Args.
func (*ExchangeIDArgs) Op() Op { return OpExchangeID }

// Op implements Args.
func (*CreateSessionArgs) Op() Op { return OpCreateSession }

// Op implements Args.
func (*DestroySessionArgs) Op() Op { return OpDestroySession }

// Op implements Args.
func (*FreeStateIDArgs) Op() Op { return OpFreeStateID }

// Op implements Args.
func (*SecinfoNoNameArgs) Op() Op { return OpSecinfoNoName }

// Op implements Args.
func (*SequenceArgs) Op() Op { return OpSequence }

// Op implements Args.
func (*TestStateIDArgs) Op() Op { return OpTestStateID }

// Op implements Args.
func (*DestroyClientIDArgs) Op() Op { return OpDestroyClientID }

// Op implements Args.
func (*ReclaimCompleteArgs) Op() Op { return OpReclaimComplete }

// Op implements Args.
func (*AllocateArgs) Op() Op { return OpAllocate }

// Op implements Args.
func (*CopyArgs) Op() Op { return OpCopy }

// Op implements Args.
func (*DeallocateArgs) Op() Op { return OpDeallocate }

// Op implements Args.
func (*SeekArgs) Op() Op { return OpSeek }

// Op implements Args.
func (*CloneArgs) Op() Op { return OpClone }

// Op implements Args.
func (*GetXattrArgs) Op() Op { return OpGetXattr }

// Op implements Args.
func (*SetXattrArgs) Op() Op { return OpSetXattr }

// Op implements Args.
func (*ListXattrsArgs) Op() Op { return OpListXattrs }

// Op implements Args.
func (*RemoveXattrArgs) Op() Op { return OpRemoveXattr }

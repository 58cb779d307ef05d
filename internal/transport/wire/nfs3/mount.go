package nfs3

import "github.com/strakefs/strake/internal/transport/wire/xdr"

// The procedures of MOUNT.
const (
	ProcMnt uint32 = iota + 1
	ProcDump
	ProcUmnt
	ProcUmntall
	ProcExport
)

// Mount is an entry of the server's mount list.
type Mount struct {
	Host string
	Dir  string
}

// AppendMounts appends the results of DUMP.
func AppendMounts(b []byte, list []Mount) []byte {
	for _, m := range list {
		b = xdr.AppendOpaque(xdr.AppendOpaque(xdr.AppendBool(b, true), m.Host), m.Dir)
	}
	return xdr.AppendBool(b, false)
}

// ReadMounts decodes the results of DUMP.
func ReadMounts(d *xdr.Decoder) (list []Mount) {
	for d.Bool() {
		list = append(list, Mount{d.String(MaxName), d.String(MaxPath)})
	}
	return list
}

// Export is an entry of the server's export list.
type Export struct {
	Dir    string
	Groups []string // the clients that may mount it; empty for all
}

// AppendExports appends the results of EXPORT.
func AppendExports(b []byte, list []Export) []byte {
	for _, e := range list {
		b = xdr.AppendOpaque(xdr.AppendBool(b, true), e.Dir)
		for _, g := range e.Groups {
			b = xdr.AppendOpaque(xdr.AppendBool(b, true), g)
		}
		b = xdr.AppendBool(b, false)
	}
	return xdr.AppendBool(b, false)
}

// ReadExports decodes the results of EXPORT.
func ReadExports(d *xdr.Decoder) (list []Export) {
	for d.Bool() {
		e := Export{Dir: d.String(MaxPath)}
		for d.Bool() {
			e.Groups = append(e.Groups, d.String(MaxName))
		}
		list = append(list, e)
	}
	return list
}

// AppendMounted appends the results of a successful MNT: the root handle and the accepted auth flavors.
func AppendMounted(b, handle []byte, flavors ...uint32) []byte {
	b = xdr.AppendOpaque(xdr.AppendUint32(b, uint32(OK)), handle)
	b = xdr.AppendUint32(b, uint32(len(flavors)))
	for _, f := range flavors {
		b = xdr.AppendUint32(b, f)
	}
	return b
}

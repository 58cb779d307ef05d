package meta

import "github.com/strakefs/strake/internal/core/fsapi"

// This file lists the temporary files of uploads, so that those which a crash leaves are found without a search. The list
// lies in settings, which earlier releases ignore. It may name files that are finished or gone.

const (
	uploadPrefix = "upload/"
	uploadKeyLen = 1 + len(uploadPrefix) + 4 + 8 // volume, inode
)

func uploadsKey(b []byte, vol fsapi.VolumeID) []byte {
	return be32(append(append(b[:0], tabSetting), uploadPrefix...), uint32(vol))
}

func isUploadKey(k []byte) bool {
	return len(k) == uploadKeyLen && k[0] == tabSetting && string(k[1:1+len(uploadPrefix)]) == uploadPrefix
}

// HasFirstName reports whether an inode's only name is the one that it was created with. It may be false for one that
// an earlier release created.
func (in *Inode) HasFirstName() bool { return in.embedded && in.cookie == uint64(in.Ino) }

// AddUpload lists a file as the temporary file of an upload.
func AddUpload(tx *Tx, ino fsapi.Ino) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	tx.key = be64(uploadsKey(tx.key, tx.vol), uint64(ino))
	tx.w.Put(tx.key, nil)
	return nil
}

// DropUpload undoes AddUpload. It ignores a file that is not listed.
func DropUpload(tx *Tx, ino fsapi.Ino) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	tx.key = be64(uploadsKey(tx.key, tx.vol), uint64(ino))
	tx.w.Delete(tx.key)
	return nil
}

// HasUpload reports whether AddUpload has listed a file.
func HasUpload(tx *Tx, ino fsapi.Ino) (bool, error) {
	tx.key = be64(uploadsKey(tx.key, tx.vol), uint64(ino))
	_, listed, err := tx.peek.Get(tx.key)
	return listed, err
}

// Uploads returns up to limit files of AddUpload with numbers above after, in ascending order.
func Uploads(tx *Tx, after fsapi.Ino, limit int) (list []fsapi.Ino, err error) {
	all := uploadsKey(nil, tx.vol)
	to := prefixEnd(nil, all)
	err = tx.peek.Scan(be64(all, uint64(after)+1), to, func(k, _ []byte) (bool, error) {
		if isUploadKey(k) {
			list = append(list, fsapi.Ino(keyU64(k, uploadKeyLen-8)))
		}
		return len(list) < limit, nil
	})
	return list, err
}

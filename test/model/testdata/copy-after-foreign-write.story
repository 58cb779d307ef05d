# The kernel clamps copy_file_range to the size that it has cached. The first steps make write-back race with the last open.
store name=single how=hot:1,cold:1 keys=file
dirty-copy door=nfs path=/one/d/deep/f to=/versions/g size=100 salt=2 via=mount1
dirty-rename door=mount2 path=/one/d/g to=/one/d/f size=700000 salt=2 via=cli
dirty-link door=nfs4 path=/two/f to=/three/f size=100 salt=825 via=9p
dirty-copy door=nfs4 path=/two/f to=/three/e/g size=300000 salt=397 via=remote2

# A file that was just written is either refused by a full directory, or can be stored in it.
store name=single how=hot:3 keys=file
quota size=50000
create-rename door=mount1 path=/three/new to=/quota/f size=300000 salt=2 via=mount2

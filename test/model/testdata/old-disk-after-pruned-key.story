# Segments under a destroyed key, on a disk that a recovery missed, do not become unreadable files in lost+found.
store name=single how=hot:3 keys=file
put door=rest path=/one/f size=700000 salt=1
recover door=rest name=a how=kit
remove door=rest path=/one/f
trash-empty
gc
rotate-key how=prune
old-disk
fsck

# No door of any node takes a disk from its client, and the client learns at the next node what a dead one has lost.
store name=cluster how=hot:2 keys=file
disk
put door=rest path=/one/e/f size=100 salt=1
move-locked door=9p path=/one/e/f
disk-attached how=shared n=1 path=/one/e/f
disk-attached how=exclusive n=2 path=/one/e/f
disk-restart how=kill n=0 size=300000 salt=2
disk-restart how=kill n=1 name=twice size=300000 salt=3
disk-restart how=kill n=0 name=flushed size=300000 salt=4
disk-restart how=stop n=1 size=300000 salt=5
disk-restart how=stop n=2 name=twice size=300000 salt=6
disk-writers
remove door=webdav path=/one/e/f

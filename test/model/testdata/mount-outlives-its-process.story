# A program keeps its file, its lock and its last write while the process of its mount restarts.
store name=single how=hot:2 keys=file
create door=mount1 path=/one/f size=300000 salt=1
mount-through-restart door=mount1 via=remote1 path=/one/f off=1000 size=5000 salt=2 how=kill
mount-through-restart door=remote1 via=mount1 path=/one/f off=299000 size=5000 salt=3 how=kill
mount-through-restart door=mount1 via=mount2 path=/one/f off=0 size=100 salt=4 how=stop
mount-through-restart door=remote1 via=mount2 path=/one/f off=50 size=100 salt=5 how=stop

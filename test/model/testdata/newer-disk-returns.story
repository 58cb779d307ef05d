# Disks that return after a recovery, with newer metadata, are reported and give their files.
store name=single how=hot:2
put door=rest path=/one/f size=700000 salt=1
newer-disk how=kit

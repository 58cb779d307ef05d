# A wrong date ends no grace period, and one damaged file of a drive is repaired.
store name=single how=hot:3 keys=file
put door=rest path=/two/f size=2000000 salt=1
put door=rest path=/one/g size=100 salt=2
complete
policy path=/two name=hot:2
remove door=rest path=/one/g
clock-jump how=running n=365
clock-jump how=kill n=365
clock-jump how=stop n=-365
kept-copies path=/two/f name=hot:3
trash-restore path=/one/g to=/one/g
damage name=segment path=/two/f how=flip
damage name=metadata how=truncate
damage name=small how=zero n=1

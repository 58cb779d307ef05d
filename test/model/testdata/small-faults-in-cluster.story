# A new leader with a wrong date ends no grace period, and one damaged file of a node's drive is repaired.
store name=cluster
policy path=/two name=hot:3
put door=rest path=/two/f size=2000000 salt=1
complete
policy path=/two name=hot:2
clock-jump how=kill n=10
kept-copies path=/two/f name=hot:3
damage name=segment path=/two/f how=zero n=1
damage name=small how=flip n=1

# A command that is given during a change of the leader takes effect once, and the audit log goes on.
store name=cluster
put door=rest path=/one/f size=100 salt=1
failover how=move path=/one/f to=/one/g
failover how=freeze path=/one/g to=/one/h

"""The steps that lead from an unencrypted network to an encrypted one.

The Debian package's `preinst` carries a copy of this file, so it may import nothing.
"""

ENCRYPT_NETWORK = (
    "to encrypt the network, put the output of 'openssl rand -base64 18' into a file FILE on every host, run 'weave "
    "set-password --password-file FILE --old-password none' on each, and after that 'weave set-password "
    "--password-file FILE' on each; or, only if you control the network between the hosts, name it in 'weave set "
    "--trusted-subnets' on both ends"
)
ENCRYPT_CLUSTER = (
    "to encrypt the cluster, create the Secret kube-system/weave-passwd with a password in weave-passwd and 'none' in "
    "weave-old-passwd, and restart the DaemonSet; then remove weave-old-passwd, and restart it again"
)

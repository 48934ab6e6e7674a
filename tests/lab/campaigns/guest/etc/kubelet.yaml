apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: systemd
clusterDNS: [10.244.0.1]
clusterDomain: cluster.local
makeIPTablesUtilChains: false
# A watch would have to begin within a second, which the emulated processor misses.
configMapAndSecretChangeDetectionStrategy: Cache
# Only the campaign's own network reaches it.
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}

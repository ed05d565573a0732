{{/* A quantity of Kubernetes, such as 1.5Gi, in bytes. */}}
{{- define "slotcore.bytes" -}}
{{- $text := toString . -}}
{{- $unit := regexFind "[A-Za-z]*$" $text -}}
{{- $factors := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- $bytes := mulf (trimSuffix $unit $text | float64) (get $factors $unit | default 0) | int64 -}}
{{- if le $bytes 0 }}{{ fail (printf "resources.limits.memory: %s is not a size such as 512Mi" $text) }}{{ end -}}
{{- $bytes -}}
{{- end }}

{{/* The configuration file of the nodes. It must not depend on their number, or a change of size would restart them. */}}
{{- define "slotcore.config" -}}
dir /data
cores {{ int .Values.cores }}
appendonly yes
repl-diskless-sync-delay 0
repl-backlog-size 32mb
metrics-port 9121
metrics-bind * -::*
{{- if not .Values.auth.enabled }}
protected-mode no
{{- end }}
{{- $limit := ((.Values.resources).limits).memory }}
{{- if and $limit (int .Values.maxmemoryPercent) }}
maxmemory {{ div (mul (include "slotcore.bytes" $limit) .Values.maxmemoryPercent) 100 }}
{{- end }}
{{- if .Values.tls.existingSecret }}
tls-replication yes
tls-auto-reload-interval 60
{{- end }}
{{- if ne .Values.mode "sentinel" }}
{{- if eq .Values.mode "cluster" }}
cluster-enabled yes
{{- end }}
cluster-node-timeout {{ int .Values.failureTimeoutMilliseconds }}
{{- if eq .Values.mode "group" }}
group-name {{ include "slotcore.groupName" . }}
group-members dns:{{ include "slotcore.name" . }}-nodes
group-port 6380
group-sentinel-port 26379
{{- else }}
cluster-discovery dns:{{ include "slotcore.name" . }}-nodes
cluster-discovery-replicas {{ int .Values.replicasPerShard }}
cluster-discovery-resize yes
shutdown-on-sigterm failover
{{- end }}
{{- if eq (toString .Values.replicationMode) "sync" }}
replication-mode sync
{{- end }}
{{- if .Values.tls.existingSecret }}
tls-cluster yes
{{- end }}
{{- end }}
{{ .Values.extraConfig }}
{{- end }}

{{/* The beginning of each health check of HAProxy. With min-recv, a wrong reply fails at once, not at the timeout. */}}
{{- define "slotcore.proxyLogin" -}}
option tcp-check
tcp-check connect default linger
{{- if .Values.auth.enabled }}
tcp-check send-lf '*2'\r\n'$4'\r\nAUTH\r\n'$'%[env(PASSWORD),length]\r\n%[env(PASSWORD)]\r\n
tcp-check expect min-recv 3 string +OK on-error "the password is refused"
{{- end }}
{{- end }}

{{/* A backend of the Sentinels that name one of some nodes. Takes the root, their ordinals, and the text for other replies. */}}
{{- define "slotcore.proxyVotes" -}}
{{- $root := index . 0 -}}
{{- $name := include "slotcore.name" $root -}}
{{ include "slotcore.proxyLogin" $root }}
tcp-check send SENTINEL\ get-master-addr-by-name\ {{ $root.Values.sentinel.primaryName }}\r\n
tcp-check expect min-recv 16 rstring \n{{ $name }}-({{ index . 1 | join "|" }})[.] on-error {{ index . 2 | quote }}
{{- range until 3 }}
server sentinel-{{ . }} "{{ $name }}-sentinel-{{ . }}.${POD_NAMESPACE}.svc:26379" fall 2
{{- end }}
{{- end }}

{{- define "slotcore.proxyConfig" -}}
{{- $name := include "slotcore.name" . -}}
{{- $nodes := until (include "slotcore.nodesCount" . | int) -}}
global
    maxconn {{ int .Values.proxy.maxConnections }}
    hard-stop-after 20s

defaults
    mode tcp
    option tcpka
    timeout connect 2s
    timeout check 2s
    # More attempts would go to the same node, and keep the client from reaching the new primary.
    retries 0
    # Subscribers and blocked clients may be silent for long.
    timeout client 24d
    timeout server 24d
    default-server check inter 500ms fastinter 100ms rise 1
    {{- if .Values.tls.existingSecret }} check-ssl crt /data/client.pem ca-file /tls/ca.crt{{ end }}

# HAProxy takes all servers for healthy until it has checked them. So it serves only while exactly one is.
frontend clients
    bind "${ANY_ADDRESS}:6379" v4v6
    tcp-request connection reject unless { nbsrv(primary) eq 1 }
    default_backend primary

frontend probe
    mode http
    bind "${ANY_ADDRESS}:8404" v4v6
    timeout client 5s
    monitor-uri /readyz
    monitor fail unless { nbsrv(primary) eq 1 }

# A node is offered if it is a primary, has loaded its data, and has not been replaced: a primary that was cut off does
# not know that. It has not been replaced if two Sentinels name it. Sentinels fall silent while DNS is down, so it is
# also enough that none names another node and all other nodes are replicas. The check gets these numbers from the
# backends below, and has the node echo them, because only replies can be tested.
backend primary
    {{- include "slotcore.proxyLogin" . | nindent 4 }}
    tcp-check send-lf ECHO\ for=%[srv_name,nbsrv],against=%[srv_name,regsub(^,not-),nbsrv],replicas=%[nbsrv(replicas)].\r\n
    tcp-check expect min-recv 34 rstring for=[23]|against=0,replicas={{ sub (len $nodes) 1 }}[.] on-error "it may have been replaced"
    tcp-check send ROLE\r\n
    tcp-check expect min-recv 14 rstring ^.3\r\n.6\r\nmaster on-error "it is a replica"
    tcp-check send PING\r\n
    tcp-check expect min-recv 5 rstring [+]PONG|-BUSY on-error "it loads its data"
    {{- range $nodes }}
    server node-{{ . }} "{{ $name }}-{{ . }}.${POD_NAMESPACE}.svc:6379" fall 3 on-marked-down shutdown-sessions
    {{- end }}

# The nodes that are replicas.
backend replicas
    {{- include "slotcore.proxyLogin" . | nindent 4 }}
    tcp-check send ROLE\r\n
    tcp-check expect min-recv 13 rstring ^.5\r\n.5\r\nslave on-error "it is a primary"
    {{- range $nodes }}
    server node-{{ . }} "{{ $name }}-{{ . }}.${POD_NAMESPACE}.svc:6379" fall 1
    {{- end }}
{{- range $node := $nodes }}

# The Sentinels that name node {{ $node }} as the primary, and those that name another node.
backend node-{{ $node }}
    {{- include "slotcore.proxyVotes" (list $ (list $node) "it names another node") | nindent 4 }}

backend not-node-{{ $node }}
    {{- include "slotcore.proxyVotes" (list $ (without $nodes $node) "it names this node") | nindent 4 }}
{{- end }}
{{- end }}

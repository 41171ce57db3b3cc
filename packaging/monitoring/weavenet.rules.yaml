# Alerts about weavenet for Prometheus. docs/how-to/monitoring.md says how to use them.
# The job that scrapes the agents is called `weave`.
groups:
  - name: weavenet
    rules:
      - alert: WeaveAgentDown
        expr: up{job="weave"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the agent does not answer"
          description: >-
            Containers that run keep their connections, but names are not answered and new containers get no address.
            Run 'weave launch --resume' there, or 'systemctl start weave'.

      - alert: WeaveIsolated
        expr: >-
          sum by (job, instance) (weave_connections{state="established"} or 0 * weave_facts) == 0
          and on (job) count by (job) (weave_facts) > 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: connected to no other host"
          description: "Run 'weave status connections' there: it says why."

      # A failed connection to a host that is reached through a relay is no problem.
      - alert: WeaveConnectionFails
        expr: >-
          sum by (job, instance) (weave_connections{state!="established"}) > 0
          and on (job, instance) weave_problems{check="peers"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} connections are not established"
          description: >-
            Run 'weave doctor' there: it says why. For a host that is gone for good, run 'weave forget HOST'.

      - alert: WeaveLinkLosesPackets
        expr: weave_link_loss_ratio > 0.02
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the link to {{ $labels.nickname }} loses {{ $value | humanizePercentage }}"
          description: "Run 'weave doctor' there: it prints the command that finds where packets are lost."

      # Links differ too much for a fixed limit, so each is compared with its own best time.
      - alert: WeaveLinkSlow
        expr: weave_link_round_trip_seconds > 2 * min_over_time(weave_link_round_trip_seconds[1d]) + 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a round trip to {{ $labels.nickname }} takes {{ $value | humanizeDuration }}"
          description: "The link may be saturated, or a host overloaded. Run 'weave ls' there to compare its links."

      - alert: WeaveRequestsWait
        expr: weave_ipam_pending_allocates + weave_ipam_pending_claims > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} containers wait for an address"
          description: "Run 'weave status ipam' there: it says for which host they wait, and what to do."

      - alert: WeaveAddressesRunOut
        expr: >-
          sum by (job, range) (weave_range_ips{state="local-used"})
          / max by (job, range) (weave_range_ips{state="total"}) > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.range }}: {{ $value | humanizePercentage }} of the addresses are in use"
          description: "Run 'weave ps' and 'weave ipam gc --dry-run' on the hosts to find addresses that nobody needs."

      - alert: WeaveOwnerUnreachable
        expr: max by (job) (weave_ipam_unreachable_count) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} hosts that own addresses cannot be reached"
          description: "Start them, or, if they are dead, run 'weave rmpeer HOST' on one of the others."

      - alert: WeaveAlarm
        expr: weave_alarms > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} alarms"
          description: "Run 'weave status' there: it lists them under 'alarms'."

      # An update takes some minutes to reach all hosts. A project that was stopped on all of them does not count.
      - alert: WeaveProjectUnhealthy
        expr: max by (job) (sum by (job, instance) (weave_projects{state=~"down|degraded"})) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} Compose projects do not run as they were placed"
          description: "Run 'weave ls --projects' on any host, and then 'weave why PROJECT': it names the cause."

      - alert: WeaveKernelTrouble
        expr: weave_kernel_troubles > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the kernel refuses {{ $value }} objects"
          description: "Run 'weave doctor' there: it says what to do."

      - alert: WeaveServiceSilent
        expr: max by (job) (weave_services_silent) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} services have nothing that answers"
          description: "Run 'weave status services' on any host: it names them."

      - alert: WeaveSleeveDies
        expr: increase(weave_sleeve_deaths_total[1h]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the process that carries packets has died repeatedly"
          description: "The host may be overloaded, or another program may use UDP port 6783: run 'ss -ulnp' there."

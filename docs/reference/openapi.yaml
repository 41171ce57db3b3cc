openapi: 3.1.0
info:
  title: HTTP API
  version: "1"
  description: |
    These read-only routes are [stable](stability.md), and accept GET and HEAD. [openapi.yaml](openapi.yaml) describes
    their fields. `--http-addr` (127.0.0.1:6784) serves all of them. `--status-addr` (127.0.0.1:6782) serves those
    tagged `status` or `metrics`, and `--metrics-addr` only the latter.
servers:
  - url: http://127.0.0.1:6784
paths:
  /healthz:
    get:
      summary: Health and problems
      tags: [metrics]
      description: |
        This is no liveness probe: a restart repairs none of these failures. The metrics address returns only kinds,
        levels and counts, and refuses `project`.
      parameters:
        - name: level
          in: query
          description: "`error` or `warning`: also fail for any problem of at least that level"
          schema: {enum: [error, warning]}
        - name: project
          in: query
          description: Report on a Compose project instead of this host
          schema: {type: string, minLength: 1}
      responses:
        "200":
          description: This host works, or each service of the project has a ready replica or has completed
          content: &health {application/json: {schema: {$ref: "#/components/schemas/Health"}}}
        "400":
          description: A parameter is invalid
          content: &plain {text/plain: {schema: {type: string}}}
        "404": {description: The project is unknown, content: *plain}
        "503":
          description: >-
            This host cannot attach, resolve or forward, or the network rejects it; or a service is down or missing
          content: *health
  /readyz:
    get:
      summary: 200 once the agent has started
      tags: [metrics]
      responses: &once-started
        "200": &text {description: Success, content: *plain}
        "503": {description: The agent is starting, content: *plain}
  /metrics:
    get: {summary: "[Metrics](metrics.md)", tags: [metrics], responses: {"200": *text}}
  /hosts:
    get:
      summary: "`weave ls --json`"
      responses:
        "200":
          description: This host, then the others by nickname
          content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/Host"}}}}
  /projects:
    get:
      summary: "`weave ls --projects --json`"
      responses:
        "200":
          description: The Compose services of all hosts
          content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/Service"}}}}
  /report:
    get:
      summary: "`weave report`, with the problems in `Weavenet.Problems`"
      tags: [status]
      parameters:
        - {name: format, in: query, description: A Go template, schema: {type: string}}
      responses:
        "200":
          description: The report, or the output of the template
          content:
            application/json: {schema: {$ref: "#/components/schemas/Report"}}
            text/plain: {schema: {type: string}}
        "400": {description: The template is invalid, content: *plain}
        "503": {description: Too many requests are pending, content: *plain}
  /status: &status
    get: {summary: "`weave status`", tags: [status], responses: *once-started}
  /status/connections: *status
  /status/dns: *status
  /status/ipam: *status
  /status/peers: *status
  /status/services: *status
  /status/targets: *status
  /ip:
    get:
      summary: Addresses leased on this host
      responses:
        "200":
          description: The leases by container
          content: {application/json: {schema: {$ref: "#/components/schemas/Leases"}}}
        "404": &absent {description: "There is none, or the feature is disabled", content: *plain}
  /ip/{id}:
    get:
      summary: Addresses leased on this host
      parameters:
        - &id {name: id, in: path, required: true, description: A container, schema: {type: string}}
      responses: &lookup
        "200": *text
        "400": {description: The container or subnet is invalid, content: *plain}
        "404": *absent
  /ip/{id}/{ip}/{plen}:
    get:
      summary: Addresses leased on this host
      parameters:
        - *id
        - {name: ip, in: path, required: true, description: The address of a subnet, schema: {type: string}}
        - {name: plen, in: path, required: true, description: Its prefix length, schema: {type: integer}}
      responses: *lookup
  /name:
    get:
      summary: DNS records
      responses:
        "200":
          description: The records of all reachable hosts
          content: {application/json: {schema: {type: array, items: {$ref: "#/components/schemas/DnsRecord"}}}}
        "404": *absent
  /domain: &setting
    get: {summary: "Settings, [as in Weave Net](parity.md#http)", responses: {"200": *text, "404": *absent}}
  /dns-address: *setting
  /dns-address-port: *setting
  /ipinfo/defaultsubnet: *setting
  /ipinfo/tracker: *setting
  /proxyaddrs: *setting
components:
  schemas:
    Health:
      type: object
      required: [healthy, counts]
      properties:
        healthy: {type: boolean, description: Whether the status code is 200}
        counts:
          type: array
          description: The number of problems of each kind and level
          items:
            type: object
            required: [kind, level, count]
            properties:
              kind: &kind {type: string, description: "A fixed name, such as `peer-unreachable`"}
              level: &level {enum: [error, warning]}
              count: {type: integer}
        failures:
          type: object
          description: Why `attach`, `resolve`, `forward` or `join` fails; for a project, why a service does
          additionalProperties: {type: string}
        problems:
          type: array
          description: The first 100, errors first; for a project, those that concern it
          items: {$ref: "#/components/schemas/Problem"}
    Problem:
      type: object
      required: [kind, level, check, subject, message, advice]
      properties:
        kind: *kind
        level: *level
        check: {type: string, description: The heading in `weave doctor`}
        subject: {type: string, description: "The host, container or service; empty for this host"}
        message: &sentence {type: string, description: For people; the wording is not stable}
        advice: *sentence
    Host:
      type: object
      required: [Name, NickName, Version, Ephemeral, BackupRelay, HolePunching, State, Address, Transport, Encrypted, Via, RoundTripMS, Loss, Containers]
      properties:
        Name: {type: string, description: The peer name}
        NickName: {type: string}
        Version: {type: string}
        Ephemeral: {type: boolean}
        BackupRelay: {type: boolean}
        HolePunching: {type: boolean}
        State: {enum: [this host, connected, not connected, revoked, not admitted]}
        Address: {type: string, description: Empty without a direct link}
        Transport: {enum: [fastdp, sleeve, stream, ""]}
        Encrypted: {type: [boolean, "null"], description: Null without a direct link}
        Via: {type: string, description: "The nickname of the next hop, if traffic is relayed"}
        RoundTripMS: {type: [number, "null"]}
        Loss: {type: [number, "null"], description: From 0 to 1}
        Locked: {type: boolean, description: Present only in a locked network}
        AdmittedBy: {type: [string, "null"], description: "In a locked network: a nickname, or empty for the password"}
        Containers: {type: array, items: {$ref: "#/components/schemas/Container"}}
    Container:
      type: object
      required: [ID, IDs, Name, Addresses, DNSNames, State, Project, Service, Networks]
      properties:
        ID: {type: string, description: The first of `IDs`}
        IDs: {type: array, items: {type: string}, description: The identities under which it is attached}
        Name: {type: string}
        Addresses: &cidrs {type: array, items: {type: string}, description: In CIDR notation}
        DNSNames: &strings {type: array, items: {type: string}}
        State: &state {enum: [ready, starting, unhealthy, restarting, paused, stopping, stopped, completed, unreachable]}
        Project: {type: string}
        Service: {type: string}
        Networks: *strings
    Service:
      type: object
      required: [Project, Service, Ready, Total, Completed, Hosts, Networks, Failure, MissingOn, MisplacedOn, CompletedOn, Containers]
      properties:
        Project: {type: string}
        Service: {type: string}
        Ready: {type: integer, description: Replicas that are ready}
        Total: {type: integer, description: "Replicas, including stopped, unreachable and missing ones"}
        Completed: {type: boolean, description: It is a job that has succeeded}
        Hosts: *strings
        Networks: *strings
        Failure: {type: string, description: Why it makes its project unhealthy; empty if it does not}
        MissingOn: {type: array, items: {type: string}, description: "Hosts on which it is placed, but has no container"}
        MisplacedOn: {type: array, items: {type: string}, description: Hosts on which it runs against the placement}
        CompletedOn: {type: array, items: {type: string}, description: Hosts that have removed its container after it completed}
        HostsByImage: {type: array, items: *strings, description: The hosts of each image that its replicas run; empty unless those differ}
        Containers:
          type: array
          items:
            type: object
            required: [Name, Host, Peer, State, HasData, OnNetwork]
            properties:
              Name: {type: string}
              Host: {type: string, description: A nickname}
              Peer: {type: string, description: The peer name of that host}
              State: *state
              HasData: {type: boolean, description: It can write to storage that exists only on its host}
              OnNetwork: {type: boolean, description: "It uses one of weavenet's networks"}
    Report:
      type: object
      required: [Ready, Version, VersionCheck, Router, Weavenet]
      additionalProperties: {type: object, description: The section of another optional component}
      properties:
        Ready: {type: boolean, description: As `/readyz`}
        Version: {type: string}
        VersionCheck: {type: object, description: Always disabled}
        Router: {type: object, description: "Peers, connections and routes"}
        IPAM: {type: object, description: The IP range and its owners}
        DNS: {type: object, description: The DNS server and its records}
        Proxy: {type: object, description: The Docker proxy}
        Plugin: {type: object, description: The Docker plugin}
        Weavenet: {type: object, description: "What Weave Net does not report, such as `Problems` in the format of `/healthz`"}
    Leases:
      type: object
      required: [owned]
      properties:
        owned:
          type: array
          items:
            type: object
            required: [containerid, addrs]
            properties: {containerid: {type: string}, addrs: *cidrs}
    DnsRecord:
      type: object
      required: [Hostname, Origin, ContainerID, Address, Version, Tombstone]
      properties:
        Hostname: {type: string}
        Origin: {type: string, description: A peer name}
        ContainerID: {type: string}
        Address: {type: string}
        Version: {const: 0}
        Tombstone: {const: 0}

"""The text of `weave help`: the description, usage and an example of each command.

It is imported only for help and usage errors, because `weave` must start quickly.
"""

from __future__ import annotations

USAGE = """Usage:

weave --help | help [<verb>]
      version       (or --version)
      setup
      setup-cni     [--remove]
      setup-podman  [--remove]
      completion    bash | zsh | fish

weave launch        [options] [<peer> ...]
      agent         [options] [<peer> ...]   (in the foreground)
      stop
      reset         [--force]
      prime
      upgrade       [--force]
      set           [options] [--unset <option>] ...
      set-password  [--password <text>] [--old-password <text>]
      token         [<peer>]

weave ls            [<nickname> | <name> | <ip> ...] [--json]
      status        [targets | connections | peers | dns | ipam | services] [--json]
      report        [-f <format>]
      ps            [<container> ...] [--json]
      why           [--json] <address> | <name> | <peer> | <container> | <service>
      why           <container> <target>:<port>[/udp]
      at            <time> status [targets | connections | peers | dns | ipam | services]
      at            <time> report [-f <format>] | ps [<container> ...] | why <...>

weave attach        [<addr> ...] [--no-multicast-route] [--without-dns] [--mac <address>]
                    [--rewrite-hosts] [--add-host <name>:<ip>] <container>
      detach        [<addr> ...] <container>

weave expose        [<addr> ...] [-h <name>] [--without-masquerade]
      hide          [<addr> ...]
      doctor        [--json]

weave service       export <service> <port>[/udp] [--on <host>|all ...] [--to <target> ...] [--check <how>]
                    import <service> <host>:<port> ... [--port <port>[/udp]] [--on <host>|all ...] [--check <how>]
                    bind <service> <target> ...
                    route <service> <port>[/udp] <import> [--on <host>|all ...]
                    ls [<service>] [--json]
                    rm <service> ...

weave policy        apply <file> ... | ls [--json] | rm <policy> ... | drops [--all] [<name>]

weave dns-add       [<ip> ...] <container> [-h <name>] | <ip> ... -h <name>
                    [--ttl <seconds>] [--port _<service>._<protocol>=<port>] [--txt <text>]
      dns-remove    [<ip> ...] <container> [-h <name>] | <ip> ... [-h <name>]
      dns-lookup    [--wait [--timeout <seconds>]] <name>
      dns-args

weave ipam gc       [--dry-run] [<ident> ...]

weave import        [--dry-run] [--first] [--force] | --clean
      import        --connect [<peer> ...]
      import        [--dry-run] --finish | --revert [--dead <host> ...]
      import        [--dry-run] <report> <ps> | --names <report>

weave env           [--restore]
      config
      docker-bridge-ip
      attach-bridge [<bridge>]

weave connect       [--replace] [<peer> ...]
      forget        <peer> ...
      rmpeer        [--force] <nickname> ...

weave lab           up <file> | down | exec <host> -- <command> | cut <a> <b> | heal <a> <b> | status
weave sim           explore --seeds <a>:<b> | shrink <file> | replay <file> | timeline <file> | record <file> <seed>

where <peer>      = <ip address or host name>[:<port>]
      <addr>      = [ip:]<cidr> | net:<cidr> | net:default
      <time>      = 2026-11-25T10:15:00Z | 10:15[:30] (today, UTC) | -5m | 5m ago | <seconds since 1970>
      <target>    = <container>[:<port>] | <name>[:<port>] | <address>[:<port>]
      <how>       = tcp | none | <program in /etc/weave/checks.d>
      <container> = a Docker container, a process id, or the name or path of a network namespace
"""
HELP = f"""weave connects containers on many hosts into one network.

Get started:        weave launch --secure; docker run --net=weave ...
Help on a command:  weave help <verb>

{USAGE}"""
"""Text of `weave help`."""
VERBS = {
    "launch": ("Start the agent on this host, and connect it to other hosts.", "weave launch host1"),
    "agent": ("Run the agent in the foreground, for systemd or another supervisor.", "weave agent host1"),
    "stop": ("Stop the agent. The kernel keeps forwarding packets, and the configuration stays saved.", "weave stop"),
    "reset": (
        "Remove this host from the network, and delete its interfaces, state and saved configuration.",
        "weave reset",
    ),
    "upgrade": (
        "Replace the running agent with the installed version, without interrupting containers.",
        "weave upgrade",
    ),
    "set": (
        "Change or reset some options of `weave launch`, and keep the others, the peers and the password.",
        "weave set --log-level debug --unset mtu",
    ),
    "set-password": (
        "Set or rotate the password of the running agent, without interrupting containers.",
        "weave set-password --password NEW --old-password none",
    ),
    "token": (
        "Print the command that joins another host to this one, optionally with another address for this host.",
        "weave token 203.0.113.7",
    ),
    "prime": ("Wait until this host can allocate IP addresses.", "weave prime"),
    "version": ("Show the version of the command and of the running agent.", "weave version"),
    "completion": (
        "Print a shell completion script for commands, options and names.",
        "source <(weave completion bash)",
    ),
    "setup": ("Check whether this host has everything that `weave launch` needs.", "weave setup"),
    "setup-cni": (
        "Install the CNI plugin for containerd, CRI-O and Podman 4.",
        "weave setup-cni",
    ),
    "setup-podman": (
        "Install the netavark plugin for Podman 5, and create the Podman network `weave`.",
        "weave setup-podman",
    ),
    "status": ("Show the state of this host: connections, addresses, names, alarms.", "weave status connections"),
    "ls": ("List all hosts with their containers, DNS names, addresses and problems.", "weave ls"),
    "report": ("Print the agent's full state, as JSON or with a Go template.", "weave report -f '{{.Router.Name}}'"),
    "ps": ("List the attached containers of this host with their addresses.", "weave ps web"),
    "why": (
        "Explain the history of an address, name, peer, container or service, or a policy verdict.",
        "weave why 10.32.0.7",
    ),
    "at": ("Show this host's view of the network at an earlier time.", "weave at -5m status connections"),
    "attach": ("Connect a running container to the network, and print its addresses.", "weave attach web"),
    "detach": ("Disconnect a container from the network, or remove some of its addresses.", "weave detach web"),
    "expose": (
        "Assign this host an address in the network, so that it can reach containers and route traffic to them.",
        "weave expose",
    ),
    "hide": ("Remove the address that `weave expose` assigned to this host.", "weave hide"),
    "doctor": ("Diagnose problems on this host, and suggest fixes.", "weave doctor"),
    "service": (
        "Forward a port to containers, or from containers to an external service.",
        "weave service export web 8080 --to web:80",
    ),
    "policy": (
        "Restrict traffic between containers of any runtime with Kubernetes network policies.",
        "weave policy apply shop.yaml",
    ),
    "dns-add": ("Add a DNS record for a container or for addresses.", "weave dns-add web -h shop.weave.local"),
    "dns-remove": ("Remove DNS records.", "weave dns-remove web -h shop.weave.local"),
    "dns-lookup": (
        "Resolve a DNS name, and print its addresses. --wait waits up to 60 seconds for a container that is ready.",
        "weave dns-lookup --wait db",
    ),
    "dns-args": (
        "Print the options that make a Docker container use weave's DNS server.",
        "docker run $(weave dns-args) nginx",
    ),
    "ipam": ("Release addresses whose containers or processes no longer exist.", "weave ipam gc --dry-run"),
    "import": ("Migrate this host from Weave Net while its containers keep running.", "weave import --first --dry-run"),
    "env": ("Print shell commands that point the Docker client at weave's proxy.", "eval $(weave env)"),
    "config": ("Print the option that points one Docker command at weave's proxy.", "docker $(weave config) run nginx"),
    "docker-bridge-ip": ("Print the address of Docker's bridge.", "weave docker-bridge-ip"),
    "attach-bridge": ("Attach a Docker bridge to the network.", "weave attach-bridge docker0"),
    "connect": ("Add peers to connect to.", "weave connect host3"),
    "forget": ("Stop reconnecting to a peer. Existing connections stay open.", "weave forget host3"),
    "rmpeer": ("Remove failed hosts, and reclaim their address ranges.", "weave rmpeer host3"),
    "lab": ("Run a network of several hosts on this machine.", "weave lab up docs/tutorial/first-network.toml"),
    "sim": ("Run whole networks in the simulator.", "weave sim explore --seeds 0:100"),
    "bridge-type": ("Print the bridge type, for compatibility with Weave Net scripts.", "weave bridge-type"),
}
"""The summary and an example of each command."""


def help_of(verb: str) -> str:
    """Return the text of `weave help VERB`."""
    return framed(verb, usage_of(verb))


def framed(verb: str, usage: str) -> str:
    """Return a command's usage between its summary and its example."""
    summary, example = VERBS[verb]
    return f"{summary}\n\n{usage}" + (f"\nExample:\n\n{example}\n" if example else "")


def usage_of(verb: str) -> str:
    """Return a command's lines in USAGE; only its name if it is not listed there."""
    synopsis, where, terms = USAGE.partition("where ")
    lines, is_selected = [], False
    for line in synopsis.splitlines():
        if line[6:7].strip():
            # Command names start in this column; continuation lines are indented further.
            is_selected = line[6:].split()[0] == verb
        if is_selected and line:
            lines.append(f"weave {line[6:]}\n" if line[6:7].strip() else f"{line}\n")
    used = [term[6:] for term in f"{where}{terms}".splitlines() if term[6:].split()[0] in "".join(lines)]
    meanings = "\n".join(used).replace("\n", "\n      ")
    where = f"\nwhere {meanings}\n" if used else ""
    return "".join(("Usage:\n\n", *(lines or [f"weave {verb}\n"]), where))

"""What `weave help` prints: what each verb does, how it is called, and an example.

Imported only when somebody asks for help or has mistyped a command, since `weave` has to start quickly.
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

weave policy        apply <file> ... | ls [--json] | rm <policy> ... | drops

weave dns-add       [<ip> ...] <container> [-h <name>] | <ip> ... -h <name>
                    [--ttl <seconds>] [--port _<service>._<protocol>=<port>] [--txt <text>]
      dns-remove    [<ip> ...] <container> [-h <name>] | <ip> ... [-h <name>]
      dns-lookup    <name>
      dns-args

weave ipam gc       [--dry-run] [<ident> ...]

weave import        [--dry-run] [--first | --clean]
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
      <container> = a Docker container, a process id, a network namespace by name or by path
"""
HELP = f"""weave joins containers on many hosts into one network.

Start here:   weave launch --secure    then:    eval $(weave env); docker run ...
One command:  weave help <verb>

{USAGE}"""
"""Text of `weave help`."""
VERBS = {
    "launch": ("Start the agent on this host, and connect it to other hosts.", "weave launch host1"),
    "agent": ("Run the agent in the foreground, for systemd and the like.", "weave agent host1"),
    "stop": ("Stop the agent. The kernel keeps forwarding packets.", "weave stop"),
    "reset": (
        "Take this host out of the network for good, and remove everything that weave has made on it.",
        "weave reset",
    ),
    "upgrade": (
        "Replace the running agent by the version that is installed, without interrupting containers.",
        "weave upgrade",
    ),
    "set-password": (
        "Give the running agent a password, or two while hosts change it, without interrupting containers.",
        "weave set-password --password NEW --old-password none",
    ),
    "token": (
        "Print the command that joins another host to this one, optionally with another address for this host.",
        "weave token 203.0.113.7",
    ),
    "prime": ("Wait until this host can give addresses.", "weave prime"),
    "version": ("Show the version of the command and of the running agent.", "weave version"),
    "completion": (
        "Print a script that lets a shell complete weave's commands, options and names.",
        "source <(weave completion bash)",
    ),
    "setup": ("Check whether this host has everything that `weave launch` needs.", "weave setup"),
    "setup-cni": (
        "Let containerd, CRI-O and Podman 4 put containers on the network, by a CNI plugin.",
        "weave setup-cni",
    ),
    "setup-podman": (
        "Let Podman 5 put containers on the network, by a plugin of netavark and a Podman network called `weave`.",
        "weave setup-podman",
    ),
    "status": ("Show the state of this host: connections, addresses, names, alarms.", "weave status connections"),
    "ls": ("List all hosts with their containers, names and addresses, and what is wrong.", "weave ls"),
    "report": ("Print everything the agent knows, as JSON or by a template.", "weave report -f '{{.Router.Name}}'"),
    "ps": ("List the attached containers of this host with their addresses.", "weave ps web"),
    "why": ("Explain how something came about: who did it, when, by which command.", "weave why 10.32.0.7"),
    "at": ("Show what this host knew at an earlier time.", "weave at -5m status connections"),
    "attach": ("Connect a running container to the network, and print its addresses.", "weave attach web"),
    "detach": ("Disconnect a container from the network, or take single addresses away.", "weave detach web"),
    "expose": (
        "Give this host an address in the network, so that it reaches containers and others reach them through it.",
        "weave expose",
    ),
    "hide": ("Take the host's own address away again.", "weave hide"),
    "doctor": ("Examine this host, and say what is wrong and what to do.", "weave doctor"),
    "service": (
        "Open a port that leads to containers, or from containers to something outside.",
        "weave service export web 8080 --to web:80",
    ),
    "policy": (
        "Say who may talk to whom, by Kubernetes' network policies for containers of any kind.",
        "weave policy apply shop.yaml",
    ),
    "dns-add": ("Register a name for a container or for addresses.", "weave dns-add web -h shop.weave.local"),
    "dns-remove": ("Remove names that were registered.", "weave dns-remove web -h shop.weave.local"),
    "dns-lookup": ("Print the addresses of a name.", "weave dns-lookup web"),
    "dns-args": (
        "Print the options that make a Docker container ask weave for names.",
        "docker run $(weave dns-args) nginx",
    ),
    "ipam": ("Free addresses whose containers or processes are gone.", "weave ipam gc --dry-run"),
    "import": ("Migrate this host from Weave Net while its containers keep running.", "weave import --first --dry-run"),
    "env": ("Print what makes this shell's Docker client put containers on the network.", "eval $(weave env)"),
    "config": ("Print the option that does the same for one Docker command.", "docker $(weave config) run nginx"),
    "docker-bridge-ip": ("Print the address of Docker's bridge.", "weave docker-bridge-ip"),
    "attach-bridge": ("Join a bridge of Docker to the network.", "weave attach-bridge docker0"),
    "connect": ("Connect to one more host.", "weave connect host3"),
    "forget": ("Stop connecting to a host.", "weave forget host3"),
    "rmpeer": ("Remove dead hosts, and take over their addresses.", "weave rmpeer host3"),
    "lab": ("Run a network of several hosts on this machine.", "weave lab up docs/tutorial/first-network.toml"),
    "sim": ("Run whole networks in the simulator.", "weave sim explore --seeds 0:100"),
    "bridge-type": ("Print which kind of bridge is in use, for scripts of Weave Net.", "weave bridge-type"),
}
"""For each verb: what it does, and an example."""


def help_of(verb: str) -> str:
    """Return the text of `weave help VERB`."""
    return framed(verb, usage_of(verb))


def framed(verb: str, usage: str) -> str:
    """Return a verb's usage between the sentence that says what it does and its example."""
    about, example = VERBS[verb]
    return f"{about}\n\n{usage}" + (f"\nExample:\n\n{example}\n" if example else "")


def usage_of(verb: str) -> str:
    """Return what USAGE says of a verb; its name alone for one that only scripts call."""
    calls, where, terms = USAGE.partition("where ")
    lines, is_about = [], False
    for line in calls.splitlines():
        if line[6:7].strip():
            # Verbs stand in this column; what goes on from the line before stands further to the right.
            is_about = line[6:].split()[0] == verb
        if is_about and line:
            lines.append(f"weave {line[6:]}\n" if line[6:7].strip() else f"{line}\n")
    used = [term[6:] for term in f"{where}{terms}".splitlines() if term[6:].split()[0] in "".join(lines)]
    meanings = "\n".join(used).replace("\n", "\n      ")
    where = f"\nwhere {meanings}\n" if used else ""
    return "".join(("Usage:\n\n", *(lines or [f"weave {verb}\n"]), where))

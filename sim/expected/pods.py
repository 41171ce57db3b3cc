"""Tracks the Kubernetes label that the simulator's checks expect on each pod.

That is the label of the last change that the pod's host acknowledged. While a change is pending, none is expected.
"""


class ExpectedPods:
    """The labels of pod containers, by host and name."""

    def __init__(self) -> None:
        self._labels: dict[tuple[int, str], str] = {}
        """A label is empty while a request to change it is pending."""

    def record_request(self, host: int, container: str) -> None:
        """Record a request to label a pod."""
        self._labels[host, container] = ""

    def answered(self, host: int, what: str) -> None:
        """Record that a pod was labelled. `what` is the container and the label, separated by a space."""
        container, _, label = what.partition(" ")
        if (host, container) in self._labels:
            self._labels[host, container] = label

    def end(self, host: int, container: str) -> None:
        """Record that a container has exited."""
        self._labels.pop((host, container), None)

    def label_of(self, host: int, container: str) -> str:
        """Return the acknowledged label of a container; empty if none is expected."""
        return self._labels.get((host, container), "")

    def is_relabelled(self, host: int, container: str, labels: tuple[tuple[str, str], ...]) -> bool:
        """Return whether a container that had these labels has got another since, or may have."""
        label = self._labels.get((host, container))
        return label is not None and (label.partition("=")[::2],) != labels

    def sure(self, host: int) -> dict[str, str]:
        """Return the acknowledged labels, by container."""
        return {container: label for (at, container), label in self._labels.items() if at == host and label}

"""Tests which names count as the same image."""

from core.containers.images import UNNAMED, image_digest


def test_tags_and_spellings_of_one_image_have_one_digest() -> None:
    groups = [
        ("nginx", "nginx:1.27", "docker.io/library/nginx:alpine", f"nginx@sha256:{'a' * 64}"),
        ("shop_web", "shop-web:latest"),
        ("registry.example:5000/nginx", "registry.example:5000/nginx:2"),
        ("registry.example:5000/redis",),
    ]
    digests = [{image_digest(name) for name in group} for group in groups]
    assert ([len(group) for group in digests], len(set.union(*digests))) == ([1] * 4, 4)
    assert {image_digest(name) for name in ("a" * 12, f"sha256:{'b' * 64}")} == {UNNAMED}

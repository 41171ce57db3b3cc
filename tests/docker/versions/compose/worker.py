"""Squares the numbers in a queue."""

import socket
import time

import redis

queue, scratch = redis.Redis("queue"), redis.Redis("scratch")
while True:
    number = int(queue.blpop("jobs")[1])
    scratch.incr("done")
    time.sleep(0.1)
    queue.rpush("results", f"{number * number} {socket.gethostname()}")

# Written by 'weave compose-up'. Compose reads this file only if it ignores .env, and would then start all services here.
# Put your own overrides into compose.override.yaml, and repeat that command.
x-weave: ${WEAVE_GUARD:?this project spans hosts. Run Compose in its directory and without --env-file. In a new copy, run weave compose-up first. If you have uninstalled weavenet, delete this file}

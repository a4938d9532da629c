# For openapi-python-client.
post_hooks: [] # no formatting
http_timeout: 120

openapi: 3.0.3
info:
  title: Trilith
  version: 0.1.0
  description: |
    A durable, replicated key/value database. docs/api.md and docs/admin-api.md explain how to use this API, and
    docs/older-apis.md does so for /keys, /key-value-store* and /kvs. Only this file describes the fields of the
    administration API.

    Every response has the headers Trilith-Revision, Trilith-Causal-Token, Trilith-Node and Cache-Control, which is
    no-store except for the dashboard's files.
    Every resource that supports GET also supports HEAD, except /v1/kv, /v1/watch and leases.
    This file does not describe etcd's API, which the nodes also serve; see docs/etcd.md.

    In a cluster with shards, any response about one key, or to a transaction, may also have the header
    Trilith-Leader. It has the address (HOST:PORT) of the node that leads the key's tablet, if that is
    another node. A client saves a hop by sending the next keys of that tablet there; see /v1/tablets.
    Without shards, /v1/kv/{key} and /v1/txn name the leader of all keys in Trilith-Data-Leader instead.

    A node that has a cluster also sends Trilith-Cluster, with the first 16 digits of the cluster's id. Any
    request may name that id in the header Trilith-Intended-Cluster. The nodes of other clusters then
    respond with 410 and the code wrong_cluster.

    Any request may have the header Trilith-Intended-Node, with the address (HOST:PORT) of the only node
    that may execute it. Other nodes respond with 421 and the code wrong_node.

    A GET or HEAD with the header `Trilith-Background: true` is served like any other, but is left out of the
    samples of /v1/overview, and the metrics count it under the family background.

    A node with --secret-file needs TLS and an access token; docs/tokens.md lists the right that each
    path needs. A response that denies access has no Trilith- headers, and neither has such a node's
    response to a request without a valid token. For some seconds after its start, the node responds to
    all tokens except root with 503 and the code starting.
servers:
  - {url: 'http://127.0.0.1:8081', description: An open node}
  - {url: 'https://127.0.0.1:8081', description: A node with --secret-file}
security:
  - AccessToken: []
  - {}
tags:
  - name: values
  - name: watches
  - name: leases
  - name: versions
  - name: lists
  - name: key-value-store
  - name: kvs
  - name: node
  - name: backup
  - name: tokens
  - name: faults

paths:
  /v1/kv/{key}:
    parameters:
      - $ref: '#/components/parameters/Key'
    get:
      operationId: getValue
      tags: [values]
      summary: Returns the value of a key
      parameters:
        - $ref: '#/components/parameters/IfChanged'
        - $ref: '#/components/parameters/At'
        - $ref: '#/components/parameters/Consistency'
        - $ref: '#/components/parameters/ConsistencyHeader'
        - $ref: '#/components/parameters/CausalToken'
      responses:
        '200': {$ref: '#/components/responses/Value'}
        '304': {$ref: '#/components/responses/NotModified'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '410': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
    head:
      operationId: headValue
      tags: [values]
      summary: Returns the same headers as GET
      parameters:
        - $ref: '#/components/parameters/IfChanged'
        - $ref: '#/components/parameters/At'
        - $ref: '#/components/parameters/Consistency'
        - $ref: '#/components/parameters/ConsistencyHeader'
        - $ref: '#/components/parameters/CausalToken'
      responses:
        '200': {$ref: '#/components/responses/ValueHeaders'}
        '304': {$ref: '#/components/responses/NotModified'}
        '400': {description: Bad request}
        '401':
          description: The token is missing or unknown
          headers:
            WWW-Authenticate: {$ref: '#/components/headers/Authenticate'}
        '403': {description: 'The token may not read the key, or the request came without TLS'}
        '404': {description: The key does not exist}
        '410': {description: 'The history does not reach the position, or the position is tied to another cluster'}
        '414': {description: The key is too long}
        '415': {description: Bad Content-Type or Content-Encoding}
        '421': {description: The Host header is not a name of the node}
        '429': {$ref: '#/components/responses/RetryHeaders'}
        '503': {$ref: '#/components/responses/RetryHeaders'}
    put:
      operationId: putValue
      tags: [values]
      summary: Sets the value of a key
      parameters:
        - $ref: '#/components/parameters/Ttl'
        - $ref: '#/components/parameters/Lease'
        - name: keep_expiry
          in: query
          allowEmptyValue: true
          description: Keeps the deadline or lease of the key, which must exist; not with ttl or lease
          schema: {type: boolean}
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Sequence'
        - $ref: '#/components/parameters/Nonce'
        - $ref: '#/components/parameters/CausalToken'
      requestBody:
        content:
          application/octet-stream:
            schema: {type: string, format: binary, maxLength: 1048576}
      responses:
        '200': {$ref: '#/components/responses/Written'}
        '201': {$ref: '#/components/responses/Written'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '412': {$ref: '#/components/responses/ConditionFailed'}
        '413': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteKey
      tags: [values]
      summary: Deletes a key
      parameters:
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Sequence'
        - $ref: '#/components/parameters/Nonce'
        - $ref: '#/components/parameters/CausalToken'
      responses:
        '200':
          description: Deleted
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
            Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
          content:
            application/json:
              schema:
                type: object
                required: [key, revision, deleted]
                properties:
                  key: {type: string}
                  key_encoding: {type: string, enum: [base64]}
                  revision: {type: integer, format: int64}
                  deleted: {type: boolean, enum: [true]}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '412': {$ref: '#/components/responses/ConditionFailed'}
        '414': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
    post:
      operationId: updateValue
      tags: [values]
      summary: Appends to a value, adds to an integer, sets when a key expires, or takes or releases a lock
      parameters:
        - $ref: '#/components/parameters/Ttl'
        - $ref: '#/components/parameters/Lease'
        - name: op
          in: query
          required: true
          schema: {type: string, enum: [append, incr, touch, lock, unlock]}
        - name: by
          in: query
          description: The amount to add; only for op=incr
          schema: {type: integer, format: int64, default: 1}
        - name: holder
          in: query
          description: A random id for one acquisition of a lock; required for op=lock, and for op=unlock without If-Match
          schema: {type: string, pattern: '^[A-Za-z0-9_-]{16,64}$'}
        - name: wait
          in: query
          description: How long op=lock waits in the lock's queue, in seconds or with a unit; at most a day
          schema: {type: string, default: '0', example: 500ms}
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Sequence'
        - $ref: '#/components/parameters/Nonce'
        - $ref: '#/components/parameters/CausalToken'
      requestBody:
        description: The data to append for op=append, or the value of the lock for op=lock
        content:
          application/octet-stream:
            schema: {type: string, format: binary}
      responses:
        '200': {$ref: '#/components/responses/Written'}
        '201': {$ref: '#/components/responses/Written'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '412': {$ref: '#/components/responses/ConditionFailed'}
        '413': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}

  /v1/kv:
    get:
      operationId: scanKeys
      tags: [values]
      summary: Returns a page of keys in order, or counts keys
      parameters:
        - {name: prefix, in: query, description: Only keys with this prefix, schema: {type: string}}
        - {name: start, in: query, description: The start of the range (inclusive), schema: {type: string}}
        - {name: end, in: query, description: The end of the range (exclusive), schema: {type: string}}
        - {name: after, in: query, description: The next field of the previous page, schema: {type: string}}
        - {name: delimiter, in: query, description: Lists each folder below the prefix as one item, schema: {type: string, maxLength: 16}}
        - name: limit
          in: query
          schema: {type: integer, minimum: 1, maximum: 1000, default: 100}
        - {name: reverse, in: query, allowEmptyValue: true, schema: {type: boolean}}
        - {name: keys_only, in: query, allowEmptyValue: true, schema: {type: boolean}}
        - {name: count_only, in: query, allowEmptyValue: true, schema: {type: boolean}}
        - {name: content_types, in: query, allowEmptyValue: true, schema: {type: boolean}}
        - {name: Trilith-Keep-History, in: header, description: Announces that later pages are read at the revision of this page, schema: {type: string, enum: ['true']}}
        - name: group
          in: query
          description: Only keys of this tablet; an unsharded cluster has only tablet 1
          schema: {type: integer, minimum: 1, maximum: 24}
        - $ref: '#/components/parameters/At'
        - $ref: '#/components/parameters/Consistency'
        - $ref: '#/components/parameters/ConsistencyHeader'
        - $ref: '#/components/parameters/CausalToken'
      responses:
        '200':
          description: |
            All items of a page come from one point in time. In a sharded cluster they do not, but each item is
            linearizable. A page may have fewer items than the limit, or none. next is null on the last page.
          headers:
            Trilith-Revision: {$ref: '#/components/headers/Revision'}
            Trilith-Causal-Token: {$ref: '#/components/headers/CausalToken'}
            Trilith-Node: {$ref: '#/components/headers/Node'}
            Trilith-Applied: {$ref: '#/components/headers/Applied'}
            Trilith-Age-Ms: {$ref: '#/components/headers/AgeMs'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Page'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '410': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
    delete:
      operationId: deleteRange
      tags: [values]
      summary: Deletes a range of keys; a large range, and any range with shards, is deleted in several revisions
      description: An empty prefix, start or end is refused, unless all keys are requested.
      parameters:
        - {name: prefix, in: query, description: Only keys with this prefix, schema: {type: string}}
        - {name: start, in: query, description: The start of the range (inclusive), schema: {type: string}}
        - {name: end, in: query, description: The end of the range (exclusive), schema: {type: string}}
        - {name: all, in: query, description: Deletes all keys; required without a range, schema: {type: boolean}}
        - {name: atomic, in: query, description: Refuses a deletion that would take several revisions; only without shards, schema: {type: boolean}}
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Sequence'
        - $ref: '#/components/parameters/Nonce'
      responses:
        '200':
          description: The keys were deleted
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema:
                type: object
                required: [deleted, atomic]
                properties:
                  deleted: {type: integer, format: int64}
                  atomic: {type: boolean, description: Whether the deletion was one revision}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '413': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}

  /v1/watch:
    get:
      operationId: watchKeys
      tags: [watches]
      summary: Returns the changes of a key or a range as they happen; see docs/watches.md
      parameters:
        - {name: key, in: query, description: Only this key, schema: {type: string}}
        - {name: prefix, in: query, description: Only keys with this prefix, schema: {type: string}}
        - {name: start, in: query, description: The start of the range (inclusive), schema: {type: string}}
        - {name: end, in: query, description: The end of the range (exclusive), schema: {type: string}}
        - {name: since, in: query, description: The position after which the watch begins, schema: {$ref: '#/components/schemas/Position'}}
        - {name: Trilith-Progress-Interval, in: header, description: The seconds after which an idle watch gets a line, schema: {type: integer, minimum: 1, maximum: 30, default: 30}}
        - {name: Last-Event-ID, in: header, description: Overrides since, schema: {$ref: '#/components/schemas/Position'}}
        - {name: previous, in: query, allowEmptyValue: true, schema: {type: boolean}}
        - {name: keys_only, in: query, allowEmptyValue: true, schema: {type: boolean}}
      responses:
        '200':
          description: |
            A stream with one line for each revision; the schema describes one line. An error ends the stream with
            a line in the form of Error. With Accept: text/event-stream, each line is the data of a server-sent event.
            A request that also has Cache-Control: no-cache, as that of an EventSource does, gets 200 instead of 429
            or 5xx, and a stream that has only the error as a comment.
          headers:
            Trilith-Progress-Interval: {description: The seconds after which the idle watch gets a line, schema: {type: integer}}
            X-Accel-Buffering: {description: Asks a proxy not to buffer the stream, schema: {type: string, enum: ['no']}}
            Content-Security-Policy: {$ref: '#/components/headers/ValuePolicy'}
            X-Content-Type-Options: {$ref: '#/components/headers/NoSniff'}
            Cross-Origin-Resource-Policy: {$ref: '#/components/headers/SameOrigin'}
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/WatchLine'}
            text/event-stream:
              schema: {type: string}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '410': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}

  /v1/checkpoints:
    post:
      operationId: createCheckpoint
      tags: [values]
      summary: Returns the position of a consistent state of the whole cluster, for at and since
      parameters:
        - {name: indexes, in: query, description: Asks for the field tablets in a cluster with shards, schema: {type: boolean}}
      responses:
        '201':
          description: The checkpoint
          content:
            application/json:
              schema:
                type: object
                required: [position]
                properties:
                  position: {$ref: '#/components/schemas/Position'}
                  tablets:
                    type: array
                    items:
                      type: object
                      required: [index, revision]
                      properties:
                        index: {type: integer, format: int64}
                        revision: {type: integer, format: int64}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '507': {$ref: '#/components/responses/Error'}

  /v1/hosts:
    get:
      operationId: listHosts
      tags: [values]
      summary: Returns the hosts of a prefix and of the prefixes within it, as `trilith hosts` judges them; see docs/delivery.md
      description: The status is 400 if there are more than 10,000 hosts.
      parameters:
        - {name: prefix, in: query, description: The token must be able to read all keys with this prefix, schema: {type: string}}
      responses:
        '200':
          description: The hosts are sorted by prefix, wave and name
          content:
            application/json:
              schema:
                type: object
                additionalProperties: false
                required: [state, unfinished, live, hosts]
                properties:
                  state: {type: string, enum: [pending, delivered, rejected, no_hosts]}
                  unfinished: {type: boolean, description: True while a sync in steps has written only a part of its changes}
                  live: {type: integer, description: The number of live hosts}
                  held: {type: string, description: Why a pending rollout cannot go on by itself; missing if it can}
                  changed_since:
                    type: integer
                    format: int64
                    description: >-
                      The number of the prefix's newest release; missing unless keys are known to have been written or
                      deleted since. Keys that a sync leaves alone do not count
                  hosts:
                    type: array
                    items:
                      type: object
                      additionalProperties: false
                      required: [host, directory, prefix, wave, state, reason, release]
                      properties:
                        host: {type: string}
                        directory: {type: string, nullable: true}
                        prefix: {type: string}
                        wave: {type: integer}
                        state: {type: string, enum: [applied, rejected, waiting, behind, silent]}
                        release: {type: integer, format: int64, nullable: true, description: The release that the host runs or last ran; null if it is unknown or the token may not read its record}
                        reason: {type: string, nullable: true}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '410': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}

  /v1/version-rules:
    get:
      operationId: listVersionRules
      tags: [versions]
      summary: Returns the rules of lasting versions that cover a prefix or lie within it; see docs/versions.md
      parameters:
        - {name: prefix, in: query, description: The token must be able to read all keys with this prefix, schema: {type: string}}
      responses:
        '200': {$ref: '#/components/responses/VersionRules'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '414': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
    post:
      operationId: advanceVersionClocks
      tags: [versions]
      summary: Advances the clock of every tablet, and returns the rules; no later version gets a time below time_us
      parameters:
        - {name: prefix, in: query, description: The token must be able to read all keys with this prefix, schema: {type: string}}
      responses:
        '200': {$ref: '#/components/responses/VersionRules'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '414': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
    put:
      operationId: setVersionRule
      tags: [versions]
      summary: Sets a rule, or removes it and its versions
      description: >-
        The status is 409 rule_conflict if the prefix overlaps another rule, if there are 32 rules, or if the rule is still
        being removed. Repeat the request after any other failure, because it may have reached only some tablets.
      parameters:
        - {name: prefix, in: query, required: true, allowEmptyValue: true, schema: {type: string, maxLength: 480}}
        - {name: count, in: query, required: true, description: 'The versions of each key, at least 2; 0 removes the rule', schema: {type: integer, minimum: 0, maximum: 100}}
        - {name: deleted_for, in: query, description: 'The seconds for which a deleted key keeps its versions. If it is omitted, a rule keeps its period, and a new rule gets 30 days', schema: {type: integer, minimum: 1, maximum: 315360000}}
        - {name: Trilith-All-Keys, in: header, description: Permits the empty prefix, schema: {type: string, enum: ['true']}}
      responses:
        '200':
          description: Every tablet has the rule; its state shows when the existing keys are recorded
          content:
            application/json:
              schema: {type: object, additionalProperties: false}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}

  /v1/versions:
    get:
      operationId: scanVersions
      tags: [versions]
      summary: Returns a page of the indexes of lasting versions in the order of their keys, including deleted keys
      parameters:
        - {name: prefix, in: query, description: Only keys with this prefix, schema: {type: string}}
        - {name: start, in: query, description: The start of the range (inclusive), schema: {type: string}}
        - {name: end, in: query, description: The end of the range (exclusive), schema: {type: string}}
        - {name: after, in: query, description: The next field of the previous page, schema: {type: string}}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 100}}
      responses:
        '200':
          description: Each page is read at its own moment, and may have fewer items than the limit. next is null on the last page.
          content:
            application/json:
              schema:
                type: object
                required: [items, next, count]
                properties:
                  items:
                    type: array
                    items: {$ref: '#/components/schemas/VersionIndex'}
                  next: {type: string, nullable: true}
                  next_encoding: {type: string, enum: [base64]}
                  count: {type: integer, format: int64}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '414': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
    post:
      operationId: getVersionValues
      tags: [versions]
      summary: Returns the values of many lasting versions, and changes nothing
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [items]
              properties:
                items:
                  type: array
                  minItems: 1
                  maxItems: 1000
                  items:
                    type: object
                    required: [key, revision]
                    properties:
                      key: {type: string}
                      key_encoding: {type: string, enum: [base64]}
                      revision: {type: integer, format: int64, minimum: 1}
      responses:
        '200':
          description: The items are in any order. Versions without a value of their own are left out.
          content:
            application/json:
              schema:
                type: object
                required: [items, count, complete]
                properties:
                  items:
                    type: array
                    items:
                      type: object
                      required: [key, value, encoding, revision]
                      properties:
                        key: {type: string}
                        key_encoding: {type: string, enum: [base64]}
                        value: {type: string}
                        encoding: {type: string, enum: [utf-8, base64]}
                        content_type: {type: string}
                        revision: {type: integer, format: int64}
                  count: {type: integer, format: int64}
                  complete: {type: boolean, description: False if the node has stopped before it has tried all versions}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
    delete:
      operationId: purgePrefix
      tags: [versions]
      summary: Deletes the earlier values of all keys with a prefix; their indexes remain
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string, minLength: 1}}
      responses:
        '200': {$ref: '#/components/responses/Purged'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '414': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}

  /v1/versions/{key}:
    parameters:
      - name: key
        in: path
        required: true
        description: The rest of the path, as in /v1/kv. Each operation also accepts the form /v1/versions?key=KEY.
        schema: {type: string, minLength: 1}
    get:
      operationId: getVersions
      tags: [versions]
      summary: Returns the index of a key's lasting versions, or the value of one version
      parameters:
        - {name: revision, in: query, description: Asks for the value of exactly this version, schema: {type: integer, format: int64, minimum: 1}}
      responses:
        '200':
          description: The index; with revision, the value with the Content-Type that it was stored with
          headers:
            ETag: {description: The revision of the value, schema: {type: string}}
            Content-Security-Policy: {description: Keeps a browser from running the value, schema: {type: string, enum: [sandbox]}}
            X-Content-Type-Options: {description: Makes a browser obey the Content-Type of the value, schema: {type: string, enum: [nosniff]}}
            Cross-Origin-Resource-Policy: {description: Keeps other pages from embedding the value, schema: {type: string, enum: [same-origin]}}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/VersionIndex'}
            application/octet-stream:
              schema: {type: string, format: binary}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '410': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
    delete:
      operationId: purgeKey
      tags: [versions]
      summary: Deletes the earlier values of a key, or all values of a deleted key; its index remains
      responses:
        '200': {$ref: '#/components/responses/Purged'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '414': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}

  /v1/leases:
    get:
      operationId: listLeases
      tags: [leases]
      summary: Returns a page of the leases that the caller may use
      parameters:
        - {name: after, in: query, description: The next field of the previous response, schema: {type: string, pattern: '^[0-9]+$'}}
      responses:
        '200':
          description: The leases in the order of their ids. A page may be empty although more follow.
          content:
            application/json:
              schema:
                type: object
                required: [leases, next]
                properties:
                  leases:
                    type: array
                    items:
                      type: object
                      required: [lease, ttl, remaining]
                      properties:
                        lease: {$ref: '#/components/schemas/LeaseId'}
                        ttl: {$ref: '#/components/schemas/Ttl'}
                        remaining: {type: integer, description: About the seconds that are left}
                        tablet: {type: integer, description: Present if the lease has a tag}
                        owner: {type: string, description: Present if a token has granted the lease}
                  next: {type: string, nullable: true}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
    post:
      operationId: grantLease
      tags: [leases]
      summary: Grants a lease
      parameters:
        - {name: ttl, in: query, required: true, schema: {$ref: '#/components/schemas/QueryTtl'}}
        - name: tag
          in: query
          description: >-
            The tag of the lease's keys, without its braces. A cluster with shards requires it, and returns 400 sharded for a key of
            another tablet.
          schema: {type: string, pattern: '^[^}]+$', maxLength: 4094}
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Sequence'
        - $ref: '#/components/parameters/Nonce'
      responses:
        '201':
          description: The new lease
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema:
                type: object
                required: [lease, ttl]
                properties:
                  lease: {$ref: '#/components/schemas/LeaseId'}
                  ttl: {$ref: '#/components/schemas/Ttl'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}

  /v1/leases/{lease}:
    parameters:
      - {name: lease, in: path, required: true, schema: {$ref: '#/components/schemas/LeaseId'}}
    get:
      operationId: getLease
      tags: [leases]
      summary: Returns a lease, and up to 1,000 of its keys
      parameters:
        - {name: ttl_only, in: query, allowEmptyValue: true, description: 'Leaves out keys and next, and needs no right', schema: {type: boolean}}
        - {name: after, in: query, description: The next field of the previous response, schema: {type: string}}
      responses:
        '200':
          description: The lease
          content:
            application/json:
              schema:
                type: object
                required: [lease, ttl, remaining]
                properties:
                  lease: {$ref: '#/components/schemas/LeaseId'}
                  ttl: {$ref: '#/components/schemas/Ttl'}
                  remaining: {type: integer, description: About the seconds that are left}
                  keys:
                    type: array
                    items:
                      type: object
                      required: [key]
                      properties:
                        key: {type: string}
                        key_encoding: {type: string, enum: [base64]}
                  next: {type: string, nullable: true}
                  next_encoding: {type: string, enum: [base64]}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
    post:
      operationId: renewLease
      tags: [leases]
      summary: Begins the time to live of a lease anew
      parameters:
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Sequence'
        - $ref: '#/components/parameters/Nonce'
      responses:
        '200':
          description: The lease was renewed
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema:
                type: object
                required: [lease, ttl]
                properties:
                  lease: {$ref: '#/components/schemas/LeaseId'}
                  ttl: {$ref: '#/components/schemas/Ttl'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
    delete:
      operationId: revokeLease
      tags: [leases]
      summary: Revokes a lease, and deletes its keys
      parameters:
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Sequence'
        - $ref: '#/components/parameters/Nonce'
      responses:
        '200':
          description: The lease was revoked
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema:
                type: object
                required: [lease, deleted]
                properties:
                  lease: {$ref: '#/components/schemas/LeaseId'}
                  deleted: {type: integer, format: int64}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}

  /v1/txn:
    post:
      operationId: executeTransaction
      tags: [values]
      summary: Executes a transaction
      parameters:
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Sequence'
        - $ref: '#/components/parameters/Nonce'
        - $ref: '#/components/parameters/CausalToken'
      requestBody:
        required: true
        description: At most 4 MiB, with at most 2 MiB of keys and values
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                if:
                  type: array
                  maxItems: 1024
                  items: {$ref: '#/components/schemas/Condition'}
                then:
                  type: array
                  maxItems: 1024
                  items: {$ref: '#/components/schemas/Operation'}
                else:
                  type: array
                  maxItems: 1024
                  items: {$ref: '#/components/schemas/Operation'}
      responses:
        '200':
          description: |
            One of the branches was executed atomically. results is null in a retry if the results were too
            large to be recorded, and also if the node has no memory left for large results.
          headers:
            Trilith-Revision: {$ref: '#/components/headers/Revision'}
            Trilith-Causal-Token: {$ref: '#/components/headers/CausalToken'}
            Trilith-Node: {$ref: '#/components/headers/Node'}
            Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema:
                type: object
                required: [succeeded, revision, results]
                properties:
                  succeeded: {type: boolean, description: Whether all conditions held}
                  revision: {type: integer, format: int64}
                  results:
                    type: array
                    nullable: true
                    items: {$ref: '#/components/schemas/OperationResult'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '413': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}

  /keys/{key}:
    parameters:
      - $ref: '#/components/parameters/Key'
    get:
      operationId: getList
      tags: [lists]
      summary: Returns a list of strings
      parameters:
        - $ref: '#/components/parameters/Consistency'
        - $ref: '#/components/parameters/ConsistencyHeader'
        - $ref: '#/components/parameters/CausalToken'
      responses:
        '200':
          description: The list
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
            Trilith-Applied: {$ref: '#/components/headers/Applied'}
            Trilith-Age-Ms: {$ref: '#/components/headers/AgeMs'}
            Content-Security-Policy: {$ref: '#/components/headers/ValuePolicy'}
            X-Content-Type-Options: {$ref: '#/components/headers/NoSniff'}
            Cross-Origin-Resource-Policy: {$ref: '#/components/headers/SameOrigin'}
          content:
            application/json:
              schema:
                type: array
                items: {type: string}
        '400': {description: 'The value is not a list of strings, or the request is invalid; no body'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {description: The key does not exist; no body}
        '414': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
    post:
      operationId: writeList
      tags: [lists]
      summary: Sets a list, or appends to it
      parameters:
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Sequence'
        - $ref: '#/components/parameters/Nonce'
        - $ref: '#/components/parameters/CausalToken'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              oneOf:
                - type: object
                  required: [type, value]
                  properties:
                    type: {type: string, enum: [PUT]}
                    value:
                      type: array
                      items: {type: string}
                - type: object
                  required: [type, value]
                  properties:
                    type: {type: string, enum: [APPEND]}
                    value: {type: string}
      responses:
        '204':
          description: The list was written
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
            Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
        '400':
          description: The first of these messages that applies
          content:
            text/plain:
              schema:
                type: string
                enum:
                  - The request is not valid
                  - The request type is not correct
                  - The request value is not valid
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '412': {$ref: '#/components/responses/ConditionFailed'}
        '414': {$ref: '#/components/responses/Error'}
        '413': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}

  /key-value-store/{key}:
    parameters:
      - name: key
        in: path
        required: true
        description: Up to 50 UTF-8 characters after percent-decoding; a slash must be written as %2F
        schema: {type: string, minLength: 1, maxLength: 50}
    get:
      operationId: storeGetValue
      tags: [key-value-store]
      summary: Returns the value of a key, and the later of its version and the request's metadata
      description: |
        The request may have the body {"causal-metadata":"..."}, which OpenAPI 3.0 cannot describe. HEAD returns the headers.
      responses:
        '200':
          description: The key exists
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
            Trilith-Age: {$ref: '#/components/headers/Age'}
            Trilith-Durability: {$ref: '#/components/headers/Durability'}
          content:
            application/json:
              schema:
                type: object
                required: [doesExist, message, value, version, causal-metadata, shard-id]
                properties:
                  doesExist: {type: boolean, enum: [true]}
                  message: {type: string, enum: [Retrieved successfully]}
                  value: {description: Any JSON}
                  version: {$ref: '#/components/schemas/LogTime'}
                  causal-metadata: {$ref: '#/components/schemas/LogTime'}
                  shard-id: {$ref: '#/components/schemas/ShardId'}
        '400': {$ref: '#/components/responses/StoreError'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/StoreAbsent'}
        '409': {$ref: '#/components/responses/StoreError'}
        '413': {$ref: '#/components/responses/StoreError'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/StoreRetry'}
        '503': {$ref: '#/components/responses/StoreRetry'}
    put:
      operationId: storePutValue
      tags: [key-value-store]
      summary: Sets the value of a key
      parameters:
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Sequence'
        - $ref: '#/components/parameters/Nonce'
      requestBody:
        required: true
        description: The Content-Type header is ignored
        content:
          application/json:
            schema:
              type: object
              required: [value]
              properties:
                value: {description: Any JSON}
                causal-metadata: {$ref: '#/components/schemas/CausalMetadata'}
      responses:
        '200': {$ref: '#/components/responses/StoreWritten'}
        '201': {$ref: '#/components/responses/StoreWritten'}
        '400': {$ref: '#/components/responses/StoreError'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/StoreError'}
        '412': {$ref: '#/components/responses/StoreConditionFailed'}
        '413': {$ref: '#/components/responses/StoreError'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/StoreRetry'}
        '503': {$ref: '#/components/responses/StoreRetry'}
        '507': {$ref: '#/components/responses/StoreError'}
    delete:
      operationId: storeDeleteKey
      tags: [key-value-store]
      summary: Deletes a key
      description: |
        The request may have the body {"causal-metadata":"..."}, which OpenAPI 3.0 cannot describe.
      parameters:
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Sequence'
        - $ref: '#/components/parameters/Nonce'
      responses:
        '200':
          description: Deleted
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
            Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
            Trilith-Durability: {$ref: '#/components/headers/Durability'}
          content:
            application/json:
              schema:
                type: object
                required: [doesExist, message, version, causal-metadata, shard-id]
                properties:
                  doesExist: {type: boolean, enum: [true]}
                  message: {type: string, enum: [Deleted successfully]}
                  version: {$ref: '#/components/schemas/LogTime'}
                  causal-metadata: {$ref: '#/components/schemas/LogTime'}
                  shard-id: {$ref: '#/components/schemas/ShardId'}
        '400': {$ref: '#/components/responses/StoreError'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/StoreAbsent'}
        '409': {$ref: '#/components/responses/StoreError'}
        '412': {$ref: '#/components/responses/StoreConditionFailed'}
        '413': {$ref: '#/components/responses/StoreError'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/StoreRetry'}
        '503': {$ref: '#/components/responses/StoreRetry'}
        '507': {$ref: '#/components/responses/StoreError'}
  /key-value-store-shard/shard-ids:
    get:
      operationId: storeListShards
      tags: [key-value-store]
      summary: Lists the shards
      responses:
        '200':
          description: The shard ids; a comma-separated string with --list-format string
          content:
            application/json:
              schema:
                type: object
                required: [message, shard-ids]
                properties:
                  message: {type: string, enum: [Shard IDs retrieved successfully]}
                  shard-ids:
                    oneOf:
                      - {type: array, items: {type: integer}}
                      - {type: string}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '503': {$ref: '#/components/responses/StoreRetry'}
  /key-value-store-shard/node-shard-id:
    get:
      operationId: storeGetNodeShard
      tags: [key-value-store]
      summary: Returns the shard of this node
      responses:
        '200':
          description: The shard id, or None if the node belongs to no shard
          content:
            application/json:
              schema:
                type: object
                required: [message, shard-id]
                properties:
                  message: {type: string, enum: [Shard ID of the node retrieved successfully]}
                  shard-id: {$ref: '#/components/schemas/ShardId'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '503': {$ref: '#/components/responses/StoreRetry'}
  /key-value-store-shard/shard-id-members/{id}:
    parameters:
      - $ref: '#/components/parameters/ShardId'
    get:
      operationId: storeListShardMembers
      tags: [key-value-store]
      summary: Lists the members of a shard
      responses:
        '200':
          description: The addresses of the members; a comma-separated string with --list-format string
          content:
            application/json:
              schema:
                type: object
                required: [message, shard-id-members]
                properties:
                  message: {type: string, enum: [Members of shard ID retrieved successfully]}
                  shard-id-members:
                    oneOf:
                      - {type: array, items: {type: string}}
                      - {type: string}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/ShardMessage'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '503': {$ref: '#/components/responses/StoreRetry'}
  /key-value-store-shard/shard-id-key-count/{id}:
    parameters:
      - $ref: '#/components/parameters/ShardId'
    get:
      operationId: storeCountShardKeys
      tags: [key-value-store]
      summary: Counts the keys of a shard
      responses:
        '200':
          description: The number of keys
          content:
            application/json:
              schema:
                type: object
                required: [message, shard-id-key-count]
                properties:
                  message: {type: string, enum: [Key count of shard ID retrieved successfully]}
                  shard-id-key-count: {type: integer, format: int64}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/ShardMessage'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/StoreRetry'}
        '503': {$ref: '#/components/responses/StoreRetry'}
  /key-value-store-shard/add-member/{id}:
    parameters:
      - $ref: '#/components/parameters/ShardId'
    put:
      operationId: storeAddShardMember
      tags: [key-value-store]
      summary: Moves a member into a shard, and responds when the keys have moved
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [socket-address]
              properties:
                socket-address: {type: string}
      responses:
        '200': {$ref: '#/components/responses/ShardMessage'}
        '400': {$ref: '#/components/responses/StoreError'}
        '401':
          description: There is no such shard (message), or the token is missing or unknown (error)
          headers:
            WWW-Authenticate: {schema: {type: string, enum: [Bearer]}}
          content:
            application/json:
              schema:
                oneOf:
                  - {type: object, required: [message], properties: {message: {type: string}}}
                  - $ref: '#/components/schemas/Error'
        '403': {$ref: '#/components/responses/Forbidden'}
        '404':
          description: The node is already in the shard, no address was sent, or no member has the address
          content:
            application/json:
              schema:
                type: object
                required: [message]
                properties:
                  error: {type: string}
                  message: {type: string}
        '413': {$ref: '#/components/responses/StoreError'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '503': {$ref: '#/components/responses/ShardRetry'}
  /key-value-store-shard/reshard:
    put:
      operationId: storeReshard
      tags: [key-value-store]
      summary: Divides the cluster into the given number of shards, and responds when the keys have moved
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [shard-count]
              properties:
                shard-count: {type: integer, minimum: 1}
      responses:
        '200': {$ref: '#/components/responses/ShardMessage'}
        '400':
          description: The cluster cannot be divided, or the request is invalid
          content:
            application/json:
              schema:
                type: object
                required: [message]
                properties:
                  error: {type: string}
                  message: {type: string}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/StoreError'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/StoreRetry'}
        '503': {$ref: '#/components/responses/ShardRetry'}

  /key-value-store-view:
    get:
      operationId: storeGetView
      tags: [key-value-store]
      summary: Lists the nodes that are up, in the order in which they were added
      responses:
        '200':
          description: The addresses of the nodes, separated by commas
          content:
            application/json:
              schema:
                type: object
                required: [message, view]
                properties:
                  message: {type: string, enum: [View retrieved successfully]}
                  view: {type: string}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '503': {$ref: '#/components/responses/StoreRetry'}
    put:
      operationId: storeAddNode
      tags: [key-value-store]
      summary: Adds the node that is waiting at an address, and responds when it is in the view of every node
      requestBody:
        required: true
        description: The Content-Type header is ignored
        content:
          application/json:
            schema:
              type: object
              properties:
                socket-address: {type: string, description: 'HOST:PORT or HOST:PORT/PEERPORT'}
                SA: {type: string, description: 'Another name for socket-address, used if that field is absent'}
      responses:
        '201':
          description: Added
          content:
            application/json:
              schema:
                type: object
                required: [message]
                properties:
                  message: {type: string, enum: [Replica added successfully to the view]}
        '400': {$ref: '#/components/responses/StoreError'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/StoreError'}
        '409': {$ref: '#/components/responses/StoreError'}
        '413': {$ref: '#/components/responses/StoreError'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/StoreRetry'}
        '503': {$ref: '#/components/responses/StoreRetry'}
    delete:
      operationId: storeRemoveNode
      tags: [key-value-store]
      summary: Removes a node, and responds when it is no longer a member
      description: |
        The request has the same body as PUT, which OpenAPI 3.0 cannot describe for DELETE.
      responses:
        '200':
          description: Removed
          content:
            application/json:
              schema:
                type: object
                required: [message]
                properties:
                  message: {type: string, enum: [Replica deleted successfully from the view]}
        '400': {$ref: '#/components/responses/StoreError'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/StoreError'}
        '409': {$ref: '#/components/responses/StoreError'}
        '413': {$ref: '#/components/responses/StoreError'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/StoreRetry'}
        '503': {$ref: '#/components/responses/StoreRetry'}

  /kvs:
    get:
      operationId: kvsGetValue
      tags: [kvs]
      summary: Returns the value of a key as text
      description: |
        With any method, the fields may be in the query or in a form body. OpenAPI 3.0 cannot describe a body
        for GET and DELETE. Unknown fields are ignored.
      parameters:
        - $ref: '#/components/parameters/KvsKey'
        - $ref: '#/components/parameters/CausalPayload'
      responses:
        '200':
          description: The key exists
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
            Trilith-Age: {$ref: '#/components/headers/Age'}
            Trilith-Durability: {$ref: '#/components/headers/Durability'}
          content:
            application/json:
              schema:
                type: object
                required: [msg, value, partition_id, causal_payload, timestamp]
                properties:
                  msg: {type: string, enum: [success]}
                  value: {type: string}
                  partition_id: {type: integer, minimum: 0}
                  causal_payload: {type: string, pattern: '^[0-9]+$'}
                  timestamp: {type: string, pattern: '^[0-9]+$'}
        '400': {$ref: '#/components/responses/KvsError'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/KvsError'}
        '409': {$ref: '#/components/responses/KvsError'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/KvsRetry'}
        '503': {$ref: '#/components/responses/KvsRetry'}
    put:
      operationId: kvsPutValue
      tags: [kvs]
      summary: Sets the value of a key
      parameters:
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Sequence'
        - $ref: '#/components/parameters/Nonce'
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: [key, value]
              properties:
                key: {type: string, pattern: '^[A-Za-z0-9_]{1,250}$'}
                value: {type: string, maxLength: 1572864, description: At most 1.5 MiB of UTF-8}
                causal_payload: {type: string, pattern: '^[0-9.]*$'}
      responses:
        '200': {$ref: '#/components/responses/KvsWritten'}
        '201': {$ref: '#/components/responses/KvsWritten'}
        '400': {$ref: '#/components/responses/KvsError'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/KvsError'}
        '412': {$ref: '#/components/responses/KvsConditionFailed'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/KvsRetry'}
        '503': {$ref: '#/components/responses/KvsRetry'}
        '507': {$ref: '#/components/responses/KvsError'}
    delete:
      operationId: kvsDeleteKey
      tags: [kvs]
      summary: Deletes a key
      parameters:
        - $ref: '#/components/parameters/KvsKey'
        - $ref: '#/components/parameters/CausalPayload'
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Sequence'
        - $ref: '#/components/parameters/Nonce'
      responses:
        '200':
          description: Deleted
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
            Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
            Trilith-Durability: {$ref: '#/components/headers/Durability'}
          content:
            application/json:
              schema:
                type: object
                required: [msg]
                properties:
                  msg: {type: string, enum: [success]}
        '400': {$ref: '#/components/responses/KvsError'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/KvsError'}
        '409': {$ref: '#/components/responses/KvsError'}
        '412': {$ref: '#/components/responses/KvsConditionFailed'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/KvsRetry'}
        '503': {$ref: '#/components/responses/KvsRetry'}
        '507': {$ref: '#/components/responses/KvsError'}

  /kvs/get_partition_id:
    get:
      operationId: kvsGetPartition
      tags: [kvs]
      summary: Returns the partition of this node
      responses:
        '200':
          description: The partition id; partitions are numbered from 0
          content:
            application/json:
              schema:
                type: object
                required: [msg, partition_id]
                properties:
                  msg: {type: string, enum: [success]}
                  partition_id: {type: integer, minimum: 0}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/KvsError'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '503': {$ref: '#/components/responses/KvsRetry'}

  /kvs/get_all_partition_ids:
    get:
      operationId: kvsListPartitions
      tags: [kvs]
      summary: Lists the partitions
      responses:
        '200':
          description: The partition ids in ascending order
          content:
            application/json:
              schema:
                type: object
                required: [msg, partition_id_list]
                properties:
                  msg: {type: string, enum: [success]}
                  partition_id_list:
                    type: array
                    items: {type: integer, minimum: 0}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '503': {$ref: '#/components/responses/KvsRetry'}

  /kvs/get_partition_members:
    get:
      operationId: kvsListPartitionMembers
      tags: [kvs]
      summary: Lists the nodes of a partition
      parameters:
        - name: partition_id
          in: query
          required: true
          schema: {type: integer, minimum: 0}
      responses:
        '200':
          description: The addresses of the nodes
          content:
            application/json:
              schema:
                type: object
                required: [msg, partition_members]
                properties:
                  msg: {type: string, enum: [success]}
                  partition_members:
                    type: array
                    items: {type: string}
        '400': {$ref: '#/components/responses/KvsError'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/KvsError'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '503': {$ref: '#/components/responses/KvsRetry'}

  /kvs/get_number_of_keys:
    get:
      operationId: kvsCountKeys
      tags: [kvs]
      summary: Counts the keys in this node's partition
      responses:
        '200':
          description: The number of keys
          content:
            application/json:
              schema:
                type: object
                required: [count]
                properties:
                  count: {type: integer, format: int64}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/KvsRetry'}
        '503': {$ref: '#/components/responses/KvsRetry'}

  /kvs/view_update:
    put:
      operationId: kvsUpdateView
      tags: [kvs]
      summary: Adds or removes a node, and responds when the change is complete
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: [ip_port, type]
              properties:
                ip_port: {type: string, description: 'HOST:PORT, or HOST:PORT/PEERPORT'}
                type: {type: string, enum: [add, remove]}
      responses:
        '200':
          description: The change is complete; partition_id is the partition of an added node
          content:
            application/json:
              schema:
                type: object
                required: [msg, number_of_partitions]
                properties:
                  msg: {type: string, enum: [success]}
                  partition_id: {type: integer, minimum: 0}
                  number_of_partitions: {type: integer, minimum: 1}
        '400': {$ref: '#/components/responses/KvsError'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/KvsError'}
        '409': {$ref: '#/components/responses/KvsError'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/KvsRetry'}
        '503': {$ref: '#/components/responses/KvsRetry'}

  /livez:
    get:
      operationId: getLiveness
      tags: [node]
      summary: Reports whether the process serves requests; never depends on a quorum
      description: The body is `ok`. With verbose, the line `[+]ping ok` precedes it.
      security: []
      parameters:
        - name: verbose
          in: query
          allowEmptyValue: true
          description: Lists the check, in the format of etcd and Kubernetes
          schema: {type: string}
      responses:
        '200': {$ref: '#/components/responses/Text'}
  /readyz:
    get:
      operationId: getReadiness
      tags: [node]
      summary: Reports whether the node can serve requests and counts towards the quorum of its groups
      parameters:
        - name: verbose
          in: query
          allowEmptyValue: true
          description: Returns JSON instead of text. Only then does the request need TLS and a token
          schema: {type: string}
      responses:
        '200': {$ref: '#/components/responses/Readiness'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Readiness'}
  /metrics:
    get:
      operationId: getMetrics
      tags: [node]
      summary: Returns metrics in the Prometheus text format
      responses:
        '200': {$ref: '#/components/responses/Text'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
  /v1/status:
    get:
      operationId: getStatus
      tags: [node]
      summary: Returns the status of this node and of each of its groups
      responses:
        '200':
          description: Status
          content:
            application/json:
              schema:
                type: object
                properties:
                  version: {type: string}
                  address: {type: string}
                  stage: {$ref: '#/components/schemas/Stage'}
                  ready: {type: boolean}
                  reason: {type: string, description: Why the node is not ready}
                  restoring: {type: boolean, description: Whether that reason is a restore that is awaited or not complete}
                  claimed: {type: boolean, description: Whether that reason is that another cluster claims the node}
                  warning: {type: string, description: 'Present if another cluster keeps calling the node, if --view names nodes that are not members, if a store was set aside, or if a node without a cluster has refused peers for their secret'}
                  waits_for: {type: string}
                  caller:
                    type: object
                    description: Absent in the reports of /v1/overview
                    properties:
                      name: {type: string, nullable: true, description: The token or user that authorized this request; null without one}
                      admin: {type: boolean, description: Whether the caller has the right admin}
                      grants:
                        type: array
                        description: What the caller may read, including the rights of its roles; absent with the right admin
                        items:
                          type: object
                          required: [prefix, write, single_key]
                          properties:
                            prefix: {type: string, description: Empty for all keys}
                            write: {type: boolean, description: Whether the caller may also write these keys}
                            single_key: {type: boolean, description: Whether the right covers only the key that equals the prefix}
                  without_leader:
                    type: array
                    description: Groups whose leader this node reaches neither directly nor through a relay
                    items: {type: integer}
                  store_id: {type: string}
                  cluster_id: {type: string}
                  shard: {$ref: '#/components/schemas/ShardOfNode'}
                  uptime_s: {type: integer}
                  replayed: {type: integer}
                  cross_tablet:
                    type: object
                    description: Counts since the node started; only in a sharded cluster
                    required: [transactions, conflicts, recoveries]
                    properties:
                      transactions: {type: integer, format: int64, description: Transactions across tablets that this node has coordinated}
                      conflicts: {type: integer, format: int64, description: Their attempts that a lock or a checkpoint or an overload has aborted}
                      recoveries: {type: integer, format: int64, description: Recoveries of intents and commit records that this node has begun}
                  age_ms: {type: integer}
                  queues: {$ref: '#/components/schemas/Queues'}
                  disk:
                    type: object
                    properties:
                      log_commit: {$ref: '#/components/schemas/Latency'}
                      log_commit_during_flush: {$ref: '#/components/schemas/Latency'}
                      flush: {$ref: '#/components/schemas/Latency'}
                      log_commit_age_ms: {type: integer}
                      log_commit_slow: {type: boolean, description: Whether a log commit has been running for more than half a second}
                      log_commits_slow: {type: integer}
                      saturated: {type: boolean, description: Whether the disk has limited the writes in the last minute}
                      gap_filling: {type: boolean, description: Whether the node has the option --gap-filling}
                      gap_filling_advised: {type: boolean, description: Whether a flush since the start would have gained from that option}
                      members:
                        type: array
                        items:
                          type: object
                          properties:
                            address: {type: string, nullable: true}
                            log_commit_age_ms: {type: integer, description: The last reported age of the member's oldest pending log commit}
                      log_used_bytes: {type: integer, format: int64}
                      log_limit_bytes: {type: integer, format: int64, description: The size limit of the log}
                      map_limit_bytes: {type: integer, format: int64, description: The size limit of a table}
                      free_bytes: {type: integer, format: int64}
                      rebuild_missing_bytes: {type: integer, format: int64, description: The additional free space for which a flush waits}
                      space: {$ref: '#/components/schemas/Space'}
                  scrub:
                    type: object
                    properties:
                      running: {type: boolean}
                      completed: {type: integer, description: Complete scrubs since the node started}
                      age_s: {type: integer, description: 'Seconds since the last complete scrub, or since a start if there was none'}
                      disk_checked: {type: boolean, description: 'False if the last complete scrub could not compare cached pages with the disk, for lack of direct I/O; absent while completed is 0'}
                  pages_rewritten: {type: integer, description: 'Pages that scrubs found damaged on the disk, and rewrote from memory'}
                  tables_damaged: {type: integer, description: 'Tables found to be damaged since the node started, also by a scrub'}
                  tables_repaired: {type: integer, description: Tables repaired since the node started}
                  logs_damaged: {type: integer, description: Times that a log had damaged entries that were not needed}
                  aborted_jobs:
                    type: array
                    description: The last job of each kind that the node has aborted since its start, for lack of progress or space
                    items:
                      type: object
                      properties:
                        job: {type: string, enum: [scrub, backup, defrag, snapshot, catch-up]}
                        group: {type: integer}
                        age_s: {type: integer}
                        reason: {type: string}
                  defrag:
                    type: object
                    description: The latest rewrite of a table; absent if there was none since the node started
                    properties:
                      number: {type: integer}
                      group: {type: integer}
                      running: {type: boolean}
                      bytes_before: {type: integer, format: int64}
                      bytes_after: {type: integer, format: int64, description: 0 while the rewrite is running}
                      error: {type: string, nullable: true, description: Why the rewrite has failed; the old table then remains in use}
                  security:
                    type: object
                    required: [open, secrets]
                    description: Except for those of the audit, the fields that are not required are present only with --secret-file
                    properties:
                      open: {type: boolean, description: The node admits requests without a token}
                      audit_reads: {type: string, description: A hash of the prefixes of --audit-reads; absent without that option}
                      audit_failing: {type: boolean, description: Whether the last audited read was refused; absent without --audit-reads}
                      secrets: {type: array, items: {type: string}, description: The public ids of the accepted secrets}
                      uses: {type: string, description: 'The id of the first line of the secret file, or open'}
                      outdated_connections: {type: integer, description: Connections to peers that do not use the first line}
                      reload_failed: {type: boolean, description: 'A file is missing or wrong, or the certificate is not valid now'}
                      not_reloaded:
                        type: array
                        description: The options whose files are wrong; only if reload_failed is true
                        items: {type: string, enum: [--secret-file, --tls-cert, --tls-client-ca]}
                  faults:
                    type: object
                    description: Present only with --enable-fault-injection
                    properties:
                      broken_links: {type: array, items: {type: string}}
                      slow_disk_ms: {type: integer}
                      full_disk: {type: boolean}
                  tentative: {$ref: '#/components/schemas/Tentative'}
                  transfers:
                    type: array
                    items: {$ref: '#/components/schemas/Transfer'}
                  groups:
                    type: array
                    items: {$ref: '#/components/schemas/GroupStatus'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
  /v1/log:
    get:
      operationId: getLog
      tags: [node]
      summary: Returns entries of this node's durable log, as blocks of a hash chain
      description: Values above 256 bytes are left out.
      parameters:
        - {name: group, in: query, schema: {type: integer, minimum: 0, default: 1}}
        - name: from
          in: query
          description: The index of the first entry; by default the newest entries are returned
          schema: {type: integer, format: int64, minimum: 1}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 100}}
      responses:
        '200':
          description: Blocks
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Log'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '410': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '500': {$ref: '#/components/responses/Error'}
        '503': {$ref: '#/components/responses/Retry'}
  /v1/log/raw:
    get:
      operationId: readRawLog
      tags: [node]
      summary: Returns committed entries in their stored encoding, for the log archive
      parameters:
        - {name: group, in: query, schema: {type: integer, minimum: 0, default: 1}}
        - {name: from, in: query, schema: {type: integer, format: int64, minimum: 1}}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 100}}
      responses:
        '200':
          description: A head of 64 bytes, and the entries
          content:
            application/octet-stream:
              schema: {type: string, format: binary}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '410': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '500': {$ref: '#/components/responses/Error'}
        '503': {$ref: '#/components/responses/Retry'}
  /v1/log/verify:
    get:
      operationId: verifyLog
      tags: [node]
      summary: Reads the whole retained log from disk and checks the hash chain
      parameters:
        - {name: group, in: query, schema: {type: integer, minimum: 0, default: 1}}
      responses:
        '200':
          description: The result of the check
          content:
            application/json:
              schema:
                type: object
                required: [group, first, last, commit, count, hash, ok]
                properties:
                  group: {type: integer}
                  first: {type: integer, format: int64}
                  last: {type: integer, format: int64}
                  commit: {type: integer, format: int64}
                  count: {type: integer, format: int64}
                  hash: {type: string, description: The hash of the last entry. Nodes that have the same hash at an index have identical logs up to that index}
                  ok: {type: boolean, description: 'False if the chain is broken; only then are broken_at, file and reason present'}
                  broken_at: {type: integer, format: int64}
                  file: {type: string}
                  reason: {type: string}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
  /v1/overview:
    get:
      operationId: getOverview
      tags: [node]
      summary: Returns a report of every member, and the findings on the cluster's health; does not need a quorum
      description: >-
        A report has a member's status, the state of its replicas, and samples of its load, latency, disk and memory, taken
        every second. Reports contain no keys, values, hashes or names of tokens, and are reused for one to three seconds.
        With more than 16 members, only the report of served_by is complete.
      responses:
        '200':
          description: The reports
          content:
            application/json:
              schema:
                type: object
                required: [served_by, time_ms, nodes, findings]
                properties:
                  served_by: {type: string}
                  time_ms: {type: integer, format: int64}
                  findings:
                    type: array
                    minItems: 1
                    items: {$ref: '#/components/schemas/Finding'}
                    description: The most severe come first, and among these the causes. `trilith status` makes the same checks
                  nodes:
                    type: array
                    items:
                      type: object
                      required: [address, reachable, reason, age_ms, report]
                      properties:
                        address: {type: string}
                        reachable: {type: boolean}
                        reason: {type: string, nullable: true, enum: [unreachable, stopped, null]}
                        age_ms: {type: integer, format: int64, nullable: true, description: The time since the report arrived}
                        report:
                          type: object
                          nullable: true
                          description: An unreachable member keeps its last report
                          required: [time_ms, incarnation, status, cluster, fault_injection, events_count, samples, raft]
                          properties:
                            time_ms: {type: integer, format: int64}
                            incarnation: {type: string, description: Changes at each restart}
                            status: {type: object, description: The member's /v1/status without hashes}
                            cluster: {type: object, description: The member's /v1/cluster; abridged for other members of a large cluster}
                            tablets: {type: array, items: {type: object}, description: The tablets of the member's /v1/tablets; absent for other members of a large cluster}
                            fault_injection: {type: boolean}
                            events_count: {type: integer, format: int64}
                            samples: {type: array, maxItems: 5, items: {$ref: '#/components/schemas/Sample'}}
                            raft: {type: array, items: {$ref: '#/components/schemas/ReplicaState'}}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
  /v1/overview/history:
    get:
      operationId: getOverviewHistory
      tags: [node]
      summary: Returns the samples of every member, and the states of one group's replicas, in the last ten minutes
      description: There are up to 600 samples of each node, or 120 with more than 16 members. A restart clears them.
      parameters:
        - {name: group, in: query, schema: {type: integer, minimum: 0, maximum: 24, default: 1}}
      responses:
        '200':
          description: The histories
          content:
            application/json:
              schema:
                type: object
                required: [served_by, time_ms, nodes]
                properties:
                  served_by: {type: string}
                  time_ms: {type: integer, format: int64}
                  nodes:
                    type: array
                    items:
                      type: object
                      required: [address, reachable, reason, samples, raft]
                      properties:
                        address: {type: string}
                        reachable: {type: boolean}
                        reason: {type: string, nullable: true, enum: [unreachable, stopped, null]}
                        samples: {type: array, maxItems: 600, items: {$ref: '#/components/schemas/Sample'}}
                        raft: {type: array, items: {$ref: '#/components/schemas/ReplicaState'}}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
  /v1/events:
    get:
      operationId: listEvents
      tags: [node]
      summary: Returns the newest events of all members, oldest first; does not need a quorum
      description: |
        The events of removed members are not listed. These are the kinds, with their levels:

        - started (info): A process has started.
        - stopped (info): A node was shut down by a signal. It then causes no member_down and no member_up.
        - election (info): A node has become the leader of one or more groups.
        - leader_lost (warning): A replica has lost contact with its leader, or a leader with its majority.
        - member_down, member_up (warning, info): A member has stopped responding, or responds again. A node reports only
          the changes that it has seen since its own start, and a return only if it has reported the failure.
        - member_added, member_removed (info): The members have changed.
        - snapshot (info): A node has installed snapshots.
        - move (info): A move of tablets has begun or finished.
        - placement (info): The cluster has taken a step of healing, or a pause has begun or ended.
        - replacement_waits (warning): An unhealthy member is not being replaced, or a shard gets no better replicas, for
          the given reason.
        - idempotency_limit (warning): A node has refused writes with too_many_idempotency_keys. Each node reports this at
          most once a minute.
        - disk_full, disk_ok (error, info): A node has no free space for new data, or has some again.
        - damage, repair (error, info): A table is damaged or has diverged, or was repaired.
        - fault (warning or info): A fault was injected or ended. A request that changes nothing causes no event.
      parameters:
        - {name: since, in: query, description: Omits the events before this time_ms, schema: {type: integer, format: int64, minimum: 0}}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 100}}
      responses:
        '200':
          description: The events
          content:
            application/json:
              schema:
                type: object
                required: [events, unreachable]
                properties:
                  events:
                    type: array
                    items:
                      type: object
                      required: [time, time_ms, node, kind, level, group, groups, text]
                      properties:
                        time: {type: string, format: date-time}
                        time_ms: {type: integer, format: int64}
                        node: {type: string, description: The member that recorded the event}
                        kind: {type: string, description: The description of the operation lists the kinds}
                        level: {type: string, enum: [info, warning, error]}
                        group: {type: integer, nullable: true, description: 'The only data group that the event concerns, or 0 if it concerns only group 0, and otherwise null'}
                        groups: {type: array, items: {type: integer}, description: 'All Raft groups that the event concerns, in ascending order; at most group for an event that an older version has recorded'}
                        text: {type: string}
                  unreachable: {type: array, items: {type: string}, description: The members whose events may be missing}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
  /v1/tablets:
    get:
      operationId: listTablets
      tags: [node]
      summary: Returns the leader, the replicas, the size and the load of each tablet, as known to this node
      description: |
        A key is in tablet 1 + floor(h * 24 / 2^64), where h is the low 64 bits of XXH3-128 of the key, or of
        its tag. The tag is the text between the first { and the next }, if that text is not empty.
        The hash will never change, but a later release may assign hashes to tablets differently.
        docs/api.md has test vectors. Any node accepts any key, so a stale map only costs a hop.
      responses:
        '200':
          description: Tablets
          content:
            application/json:
              schema:
                type: object
                required: [cluster_id, tablets]
                properties:
                  cluster_id: {type: string}
                  data_group:
                    type: object
                    description: The group of all keys; only without shards, once the cluster has formed
                    required: [leader, replicas]
                    properties:
                      leader: {type: string, nullable: true, description: HOST:PORT; null if no leader with a quorum is known}
                      replicas: {type: array, items: {type: string, nullable: true}, description: The HOST:PORT of each voter and learner; null for a removed member}
                  tablets:
                    type: array
                    description: Tablets 1 to 24 in order; empty without shards, and until the cluster has formed
                    items:
                      type: object
                      required: [tablet, shard, leader, replicas, keys, bytes, reads_per_s, writes_per_s]
                      properties:
                        tablet: {type: integer}
                        shard: {type: integer}
                        leader: {type: string, nullable: true, description: HOST:PORT; null if no leader with a quorum is known}
                        replicas: {type: array, items: {type: string}, description: The HOST:PORT of each node that is meant to store the tablet}
                        keys: {type: integer, format: int64, nullable: true}
                        bytes: {type: integer, format: int64, nullable: true}
                        reads_per_s: {type: integer, description: Recent reads of single keys on all nodes}
                        writes_per_s: {type: integer, description: Recent writes of single keys and transactions on all nodes}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
  /v1/cluster:
    get:
      operationId: getCluster
      tags: [node]
      summary: Returns the members and groups, as known to this node
      responses:
        '200':
          description: Cluster
          content:
            application/json:
              schema:
                type: object
                properties:
                  cluster_id: {type: string}
                  served_by: {type: string}
                  placement_epoch: {type: integer, description: The version of the placement}
                  placement_applied: {type: boolean, description: Whether every member that is up knows placement_epoch}
                  last_backup: {$ref: '#/components/schemas/LastBackup'}
                  backups: {type: array, items: {$ref: '#/components/schemas/BackupSchedule'}, description: One element for each destination}
                  archives: {type: array, items: {$ref: '#/components/schemas/ArchiveSchedule'}, description: One element for each destination of a log archive}
                  replacement:
                    type: object
                    description: The automatic replacement of unhealthy members. Except on the leader of group 0, only paused_until_ms is ever set
                    required: [paused_until_ms, obstacle, reason, next, next_in_ms, advice]
                    properties:
                      paused_until_ms: {type: integer, nullable: true, description: The end of a pause of the replacement}
                      obstacle: {type: string, nullable: true, description: 'What holds up an overdue replacement: paused, many_down, moving, not_healthy, no_quorum, disk_full or no_member'}
                      reason: {type: string, nullable: true, description: The obstacle as a sentence}
                      next: {type: string, nullable: true, description: The next automatic step if the members continue to behave as they do}
                      next_in_ms: {type: integer, format: int64, nullable: true, description: The time until that step}
                      advice: {type: string, nullable: true, description: What an operator must do because waiting will not help}
                  waiting_for:
                    type: array
                    description: The members that keep a move of tablets from finishing
                    items:
                      type: object
                      required: [address, reason, replicas, missing_bytes]
                      properties:
                        address: {type: string}
                        reason: {type: string, enum: [down, disk_full]}
                        replicas: {type: integer, description: The replicas that the member has still to receive}
                        missing_bytes: {type: integer, format: int64, description: The free space that it lacks for them}
                  mode:
                    type: string
                    enum: [unsharded, shards, replicas, null]
                    nullable: true
                    description: Whether the cluster was formed without shards, with --shards or with --replicas; null until it has formed
                  format_version: {type: integer, description: The number of the newest stored formats that are enabled}
                  removed: {type: integer, description: The number of removed stores that the cluster remembers}
                  members:
                    type: array
                    items:
                      type: object
                      properties:
                        address: {type: string}
                        peer_address: {type: string}
                        store_id: {type: string}
                        role: {type: string, enum: [learner, voter, non_voter, leaving], description: 'A learner is a new store that will replace another. Without shards, a non_voter votes in no group. With shards, it does not vote in group 0, but votes in its tablets'}
                        zone: {type: string, nullable: true}
                        shard: {$ref: '#/components/schemas/ShardOfNode'}
                        live: {type: boolean, description: 'Whether the member is connected, and was heard within five seconds'}
                        format_version: {type: integer, nullable: true, description: The newest formats that the member knows; null if it is not connected}
                        space: {$ref: '#/components/schemas/Space'}
                        free_bytes: {type: integer, format: int64, nullable: true, description: 'As last reported by the member, like space; its unflushed writes count as used. Null if unknown; the leader knows it for all members'}
                        map_free_bytes: {type: integer, format: int64, nullable: true, description: 'The space below --map-size, reported like free_bytes'}
                        fault: {type: string, nullable: true, description: 'down, restarting, slow_disk, diverged, damaged or lagging. Only the voters of group 0 report restarting and lagging'}
                        replaced: {type: boolean, description: True from the end of the member's automatic replacement until it is healthy or has a shard again}
                        drained: {type: boolean, description: Whether the member leads only if no other can}
                        drain_complete: {type: boolean, description: Whether it is drained and known to lead nothing}
                        log_commit_us: {type: integer, format: int64, nullable: true, description: The median time of its recent log commits}
                        slow_commits: {type: boolean, description: Whether that time is far above that of the other members}
                        demoted: {type: boolean, description: Whether other members have or are getting the votes of this member until it returns}
                  shards:
                    type: array
                    description: All shards, on every node; an unsharded cluster appears as shard 1, with tablet 1 as its only tablet
                    items:
                      type: object
                      properties:
                        id: {type: integer}
                        members: {type: array, items: {type: string, nullable: true}}
                        guests:
                          type: array
                          description: >-
                            Nodes outside the shard that hold replicas of its tablets, because it has fewer than three
                            members, or members in fewer than three zones
                          items: {type: string, nullable: true}
                        leaders:
                          type: array
                          items:
                            type: object
                            properties:
                              address: {type: string, nullable: true}
                              tablets: {type: integer, description: The number of tablets that this node leads}
                        tablets: {type: array, items: {type: integer}}
                        without_leader:
                          type: array
                          description: Tablets with no known leader that is in contact with a quorum; requests for their keys wait or fail
                          items: {type: integer}
                        without_quorum:
                          type: array
                          description: Tablets in without_leader that have too few voters connected to this node
                          items: {type: integer}
                        keys: {type: integer, format: int64, nullable: true, description: 'As last reported by the leaders; null, like bytes, until this node has a report for every tablet'}
                        bytes: {type: integer, format: int64, nullable: true, description: The size of one copy of the tables}
                        can_lose: {type: integer, description: 'Like the can_lose of the cluster, for the tablets of this shard'}
                        voters_known: {type: boolean, description: False if this node does not know the voters of a tablet}
                        must_return: {type: array, items: {type: string}, description: The missing voters; present only if a quorum is lost}
                        must_return_count: {type: integer, description: The least number of the missing voters that have to return}
                        replicas_to_fill:
                          type: integer
                          description: Replicas, on members that are up, that should vote but do not vote yet
                        bytes_to_fill: {type: integer, format: int64, description: The size of the tables of those replicas}
                        settled: {type: boolean, description: Whether each tablet has exactly its assigned replicas}
                  tentative: {$ref: '#/components/schemas/Tentative'}
                  transfers:
                    type: array
                    items: {$ref: '#/components/schemas/Transfer'}
                  groups:
                    type: array
                    items:
                      type: object
                      properties:
                        group: {type: integer}
                        leader: {type: string, nullable: true}
                        term: {type: integer}
                        has_quorum: {type: boolean}
                        last: {type: integer}
                        commit: {type: integer}
                        applied: {type: integer}
                        read_only: {type: string, nullable: true, description: As in /v1/status}
                        filled: {type: boolean, description: 'False while this node''s replica is new and lacks part of the data, and while its table is damaged'}
                        voters: {type: array, items: {type: string, nullable: true}}
                        learners: {type: array, items: {type: string, nullable: true}}
                        outgoing: {type: array, items: {type: string, nullable: true}, description: The outgoing voters of a joint configuration}
                        digests: {type: string, enum: [agree, differ, diverged], description: As in /v1/status}
                        differs_at: {type: integer, description: The first index that differs; absent if the digests agree}
                        differing:
                          type: array
                          description: Members whose state differs from this node's; absent if the digests agree
                          items: {type: string, nullable: true}
                        damaged:
                          type: array
                          description: Members whose table of this group is damaged
                          items: {type: string, nullable: true}
                        peers:
                          type: array
                          description: Present only on the group's leader
                          items:
                            type: object
                            properties:
                              address: {type: string, nullable: true}
                              match: {type: integer}
                              next: {type: integer}
                              state: {type: string, enum: [probe, replicate, needs_snapshot]}
                              active: {type: boolean}
                        space:
                          type: string
                          enum: [ok, disk_full, map_full]
                          description: Present only on the group's leader; ok, or the error with which it refuses new data
                        can_lose: {type: integer}
                        voters_known: {type: boolean, description: False if this node does not know the voters of a tablet}
                        must_return: {type: array, items: {type: string}, description: The missing voters; present only if a quorum is lost}
                        must_return_count: {type: integer, description: The least number of the missing voters that have to return}
                  can_lose:
                    type: integer
                    nullable: true
                    description: >-
                      How many more voters may fail before writes stop, as the minimum over all groups. A negative value is
                      the number of voters that are missing for a quorum. A voter counts if it is connected, lags by at most
                      1,024 entries, has intact data, and can store more. A leaving member counts until its replicas have
                      moved, and a new replica once it votes. Null until the cluster has formed
                  voters_known: {type: boolean, description: False if this node does not know the voters of a tablet}
                  must_return: {type: array, items: {type: string}, description: The missing voters; present only if a quorum is lost}
                  must_return_count: {type: integer, description: 'The least number of the missing voters that have to return. It is the number that the weakest group lacks, so several groups together may need more. If voters_known is false, the node may assume that every replica is needed, and the count may be too high'}
                  survives_zone_loss:
                    type: boolean
                    nullable: true
                    description: >-
                      Whether every group has a majority of its present voters outside of each zone, whichever members are
                      up; null if no member has a zone, or if voters_known is false
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
  /v1/cluster/leader:
    post:
      operationId: transferLeadership
      tags: [node]
      summary: Transfers the leadership of a group
      parameters:
        - $ref: '#/components/parameters/DryRun'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                group: {type: integer, minimum: 0, default: 1}
                address: {type: string, description: HOST:PORT of the target; by default the leader chooses the best voter}
      responses:
        '200':
          description: The leadership was transferred, the target was already the leader, or this was a dry run
          content:
            application/json:
              schema:
                type: object
                properties:
                  group: {type: integer}
                  dry_run: {type: boolean}
                  changed: {type: boolean, description: False if the target is already the leader}
                  from: {type: string, nullable: true}
                  returns_to: {type: string, nullable: true, description: 'With shards, the preferred leader if it will take the tablet back'}
                  leader: {type: string, nullable: true, description: 'The new leader, or in a dry run the node that would become the leader'}
                  refused: {type: string, nullable: true, description: 'In a dry run, the code with which the transfer would be refused'}
                  reason: {type: string, nullable: true}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
  /v1/cluster/members:
    post:
      operationId: addMember
      tags: [node]
      summary: Adds the node that is waiting at an address
      parameters:
        - $ref: '#/components/parameters/DryRun'
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/WaitTimeout'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [address]
              additionalProperties: false
              properties:
                address: {type: string, description: 'HOST:PORT, or HOST:PORT/PEERPORT if the peer port is not PORT + 10000'}
      responses:
        '200': {$ref: '#/components/responses/MemberChange'}
        '202': {$ref: '#/components/responses/MemberChange'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
  /v1/cluster/members/{address}:
    parameters:
      - name: address
        in: path
        required: true
        schema: {type: string}
    delete:
      operationId: removeMember
      tags: [node]
      summary: Removes a node; its data directory is rejected permanently
      parameters:
        - $ref: '#/components/parameters/DryRun'
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/WaitTimeout'
      responses:
        '200': {$ref: '#/components/responses/MemberChange'}
        '202': {$ref: '#/components/responses/MemberChange'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
    put:
      operationId: cancelMemberRemoval
      tags: [node]
      summary: Cancels the removal of a node that still runs
      parameters:
        - $ref: '#/components/parameters/DryRun'
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/WaitTimeout'
      responses:
        '200': {$ref: '#/components/responses/MemberChange'}
        '202': {$ref: '#/components/responses/MemberChange'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
  /v1/cluster/drains/{address}:
    parameters:
      - name: address
        in: path
        required: true
        schema: {type: string}
    put:
      operationId: drainMember
      tags: [node]
      summary: Keeps all leadership away from a node, unless no other node can lead
      parameters:
        - $ref: '#/components/parameters/DryRun'
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/WaitTimeout'
      responses:
        '200': {$ref: '#/components/responses/MemberChange'}
        '202': {$ref: '#/components/responses/MemberChange'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
    delete:
      operationId: undrainMember
      tags: [node]
      summary: Lets a drained node lead again
      parameters:
        - $ref: '#/components/parameters/DryRun'
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/WaitTimeout'
      responses:
        '200': {$ref: '#/components/responses/MemberChange'}
        '202': {$ref: '#/components/responses/MemberChange'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
  /v1/cluster/reshard:
    post:
      operationId: reshard
      tags: [node]
      summary: Divides the keys and the nodes that are up into the given number of shards
      parameters:
        - $ref: '#/components/parameters/DryRun'
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/WaitTimeout'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [shards]
              additionalProperties: false
              properties:
                shards: {type: integer, minimum: 1, maximum: 24, description: Each of several shards needs two members}
      responses:
        '200': {$ref: '#/components/responses/MemberChange'}
        '202': {$ref: '#/components/responses/MemberChange'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
  /v1/cluster/pause-replacement:
    post:
      operationId: pauseReplacement
      tags: [node]
      summary: Suspends or resumes the automatic replacement of dead members
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [seconds]
              additionalProperties: false
              properties:
                seconds: {type: integer, minimum: 0, maximum: 2592000, description: The length of the pause; 0 ends a pause}
      responses:
        '200':
          description: The pause is stored
          content:
            application/json:
              schema:
                type: object
                required: [seconds, epoch]
                properties:
                  seconds: {type: integer}
                  epoch: {type: integer}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
  /v1/cluster/read-only:
    post:
      operationId: setReadOnly
      tags: [node]
      summary: Makes every tablet refuse changes of keys and new leases, or accept them again
      description: Repeat the request after a failure, because it may have reached only some tablets.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [read_only]
              properties:
                read_only: {type: boolean}
                message: {type: string, maxLength: 200, description: 'One line for the clients whose writes are refused; only with true'}
      responses:
        '200':
          description: Every tablet has the state
          content:
            application/json:
              schema:
                type: object
                required: [read_only]
                properties:
                  read_only: {type: boolean}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/cluster/upgrade:
    post:
      operationId: finishUpgrade
      tags: [node]
      summary: Enables the stored formats of this version; older versions cannot be used afterwards
      responses:
        '200':
          description: The formats are enabled
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema:
                type: object
                required: [format_version, changed]
                properties:
                  format_version: {type: integer}
                  changed: {type: boolean, description: 'False if they were already enabled, as they are in a cluster that this version has formed'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/scrub:
    post:
      operationId: startScrub
      tags: [node]
      summary: Starts a check of all tables and logs of this node
      responses:
        '202':
          description: The check runs in the background
          content:
            application/json:
              schema:
                type: object
                required: [number]
                properties:
                  number: {type: integer, description: The check is complete when scrub.completed in /v1/status has reached this number. The numbers begin at 1 after each restart}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '503': {$ref: '#/components/responses/Retry'}
  /v1/defrag:
    post:
      operationId: startDefrag
      tags: [node]
      summary: Starts to rewrite a table of this node, which returns its free pages to the file system
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [group]
              additionalProperties: false
              properties:
                group: {type: integer, minimum: 1}
      responses:
        '202':
          description: The rewrite runs in the background
          content:
            application/json:
              schema:
                type: object
                required: [number]
                properties:
                  number: {type: integer, description: 'The rewrite is complete when defrag in /v1/status has this number, and is not running. The numbers begin at 1 after each restart'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '503': {$ref: '#/components/responses/Retry'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/snapshots:
    post:
      operationId: createSnapshot
      tags: [backup]
      summary: Creates a snapshot of a group that contains all acknowledged writes
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [group]
              additionalProperties: false
              properties:
                group: {type: integer, minimum: 0}
                checkpoint:
                  type: string
                  pattern: '^[0-9a-f]{16}$'
                  description: The random id of a later checkpoint, as of which the snapshot of this tablet is created
      responses:
        '201':
          description: The snapshot is being prepared; it expires after 60 s without a request
          content:
            application/json:
              schema:
                type: object
                required: [id]
                properties:
                  id: {type: string, pattern: '^[0-9a-f]{16}$'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
  /v1/snapshots/{id}/{number}:
    parameters:
      - $ref: '#/components/parameters/SnapshotId'
      - {name: number, in: path, required: true, schema: {type: integer, minimum: 0}}
    get:
      operationId: getSnapshotChunk
      tags: [backup]
      summary: Returns a chunk of a snapshot; chunk 0 contains the number of chunks
      responses:
        '200':
          description: The chunk, in the format of src/wire/FORMAT.md, section 10
          content:
            application/octet-stream:
              schema: {type: string, format: binary}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/snapshots/{id}:
    parameters:
      - $ref: '#/components/parameters/SnapshotId'
    get:
      operationId: keepSnapshot
      tags: [backup]
      summary: Keeps a snapshot, and this node's other snapshots of its checkpoint, from expiring
      responses:
        '200': {$ref: '#/components/responses/Empty'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '507': {$ref: '#/components/responses/Error'}
    post:
      operationId: takeSnapshotCheckpoint
      tags: [backup]
      summary: Takes the checkpoint that a snapshot waits for; this is possible once for a checkpoint
      responses:
        '200':
          description: The checkpoint is valid
          content:
            application/json:
              schema:
                type: object
                required: [indexes]
                properties:
                  indexes:
                    type: array
                    description: For each tablet, the log index that its snapshot must have
                    minItems: 24
                    maxItems: 24
                    items: {type: integer, minimum: 1}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '507': {$ref: '#/components/responses/Error'}
    delete:
      operationId: releaseSnapshot
      tags: [backup]
      summary: Releases a snapshot
      responses:
        '200': {$ref: '#/components/responses/Empty'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
  /v1/schedule/claim:
    post:
      operationId: claimBackup
      tags: [backup]
      summary: Takes or renews the turn to make a backup
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [holder]
              additionalProperties: false
              properties:
                name: {$ref: '#/components/schemas/ScheduleName'}
                archive: {type: boolean, default: false, description: Selects the destination's log archive; requires name}
                holder: {type: string, pattern: '^[A-Za-z0-9._:@-]{1,64}$'}
                ttl: {type: integer, minimum: 1, maximum: 3600, default: 60}
                interval: {type: integer, minimum: 1, maximum: 31536000, description: Refuses the claim if the present interval of so many seconds has a backup}
      responses:
        '200':
          description: The schedule is stored
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/ScheduleChange'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '412': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/schedule/record:
    post:
      operationId: recordBackup
      tags: [backup]
      summary: Records a stored backup as the last good one
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [destination, bytes]
              additionalProperties: false
              properties:
                name: {$ref: '#/components/schemas/ScheduleName'}
                destination: {type: string, minLength: 1, maxLength: 512}
                bytes: {type: integer, format: int64, minimum: 0}
                duration: {type: integer, minimum: 0, maximum: 31536000, default: 0, description: Seconds since the backup began}
                interval: {type: integer, minimum: 1, maximum: 31536000, default: 86400}
      responses:
        '200':
          description: The schedule is stored
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/ScheduleChange'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/schedule/archived:
    post:
      operationId: recordArchive
      tags: [backup]
      summary: Records the newest restore point in a log archive
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [name]
              minProperties: 2
              additionalProperties: false
              properties:
                name: {$ref: '#/components/schemas/ScheduleName'}
                time_ms: {type: integer, format: int64, minimum: 1, description: Unix time in milliseconds by the clocks of the cluster}
                indexes:
                  type: array
                  description: The last archived log index of each group, from group 0 on. Nodes keep the later entries.
                  minItems: 2
                  maxItems: 25
                  items: {type: integer, format: int64, minimum: 0}
      responses:
        '200':
          description: The schedule is stored
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/ScheduleChange'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/schedule/release:
    post:
      operationId: releaseBackupClaim
      tags: [backup]
      summary: Ends the turn to make a backup
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [holder]
              additionalProperties: false
              properties:
                name: {$ref: '#/components/schemas/ScheduleName'}
                archive: {type: boolean, default: false, description: Selects the destination's log archive; requires name}
                holder: {type: string, pattern: '^[A-Za-z0-9._:@-]{1,64}$'}
      responses:
        '200':
          description: The schedule is stored
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/ScheduleChange'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/schedule/forget:
    post:
      operationId: forgetSchedule
      tags: [backup]
      summary: Removes the schedules of a destination, or only that of its log archive
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                name: {$ref: '#/components/schemas/ScheduleName'}
                archive: {type: boolean, default: false, description: Selects the destination's log archive; requires name}
      responses:
        '200':
          description: The schedule is removed
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/ScheduleChange'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/restore/begin:
    post:
      operationId: beginRestore
      tags: [backup]
      summary: Begins or continues a restore into a new cluster, and closes the cluster to clients
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              minProperties: 1
              maxProperties: 1
              additionalProperties: false
              properties:
                backup: {type: string, pattern: '^[0-9a-fA-F]{64}$', description: Identifies the backup}
                dry_run: {type: boolean, enum: [true], description: Only checks that the cluster is new or has an incomplete restore}
      responses:
        '200':
          description: The restore is in progress, or the dry run has succeeded
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema:
                type: object
                required: [groups, sharded]
                properties:
                  groups: {type: integer, description: The number of data groups}
                  sharded: {type: boolean}
                  format_version: {type: integer}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/restore/rows:
    post:
      operationId: restoreRows
      tags: [backup]
      summary: Stores rows of a backup in a group
      parameters:
        - $ref: '#/components/parameters/RestoreGroup'
      requestBody:
        required: true
        description: Snapshot items (src/wire/FORMAT.md, section 12); several items must not exceed 256 KiB together
        content:
          application/octet-stream:
            schema: {type: string, format: binary}
      responses:
        '200':
          description: The request was executed
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema:
                type: object
                required: [loaded]
                properties:
                  loaded: {type: boolean, description: False if nothing was stored because the group is already sealed}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/restore/seal:
    post:
      operationId: sealRestoredGroup
      tags: [backup]
      summary: Checks the rows of a group, and raises its revision
      parameters:
        - $ref: '#/components/parameters/RestoreGroup'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [rows, digest, revision]
              additionalProperties: false
              properties:
                rows: {type: integer, format: int64, minimum: 0}
                digest: {type: string, pattern: '^[0-9a-fA-F]{32}$', description: The expected rows_digest of the group}
                revision: {type: integer, format: int64, minimum: 0, description: At least the highest revision of the backup; below 2^53}
                time_us: {type: integer, format: int64, minimum: 0, description: A log time at which no data group of the old cluster was above `revision`; 0 if none is known}
      responses:
        '200':
          description: The group is sealed
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema:
                type: object
                required: [revision]
                properties:
                  revision: {type: integer, format: int64, description: The new revision of the group}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/restore/token:
    post:
      operationId: restoreToken
      tags: [backup]
      summary: Stores an access token of the backup
      parameters:
        - {name: name, in: query, description: The name of a token, schema: {$ref: '#/components/schemas/TokenName'}}
        - {name: role, in: query, description: The name of a role instead, schema: {$ref: '#/components/schemas/TokenName'}}
        - {name: blocked, in: query, description: A blocked name instead; its row is empty, schema: {$ref: '#/components/schemas/TokenName'}}
      requestBody:
        description: The value of the row in group 0 (src/wire/FORMAT.md)
        content:
          application/octet-stream:
            schema: {type: string, format: binary}
      responses:
        '200':
          description: The cluster has a row with this name
          content:
            application/json:
              schema:
                type: object
                required: [stored]
                properties:
                  stored: {type: boolean, description: False if the cluster keeps a different token with this name}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/restore/end:
    post:
      operationId: endRestore
      tags: [backup]
      summary: Completes the restore, and opens the cluster to clients
      responses:
        '200': {$ref: '#/components/responses/Empty'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/tokens:
    get:
      operationId: listTokens
      tags: [tokens]
      summary: Lists the access tokens that this node has, in the order of their names
      security: [{AccessToken: []}]
      parameters:
        - {name: uses, in: query, description: Also asks all members when each token was last used, schema: {type: string, enum: ['0', '1']}}
      responses:
        '200':
          description: The tokens; root is listed only with a password or a certificate
          content:
            application/json:
              schema:
                type: object
                required: [tokens]
                properties:
                  tokens: {type: array, items: {$ref: '#/components/schemas/ListedToken'}}
                  roles: {type: array, items: {$ref: '#/components/schemas/ListedRole'}}
                  blocked_names: {type: array, items: {$ref: '#/components/schemas/TokenName'}}
                  uses:
                    type: object
                    description: What the members know about the uses of tokens; only with the parameter uses
                    required: [missing, since_ms, tokens]
                    properties:
                      missing: {type: array, items: {type: string}, description: The members that have not reported their uses}
                      since_ms: {type: integer, format: int64, description: Unix time in milliseconds since which the other members know all uses}
                      tokens:
                        type: array
                        description: Root, and then the other tokens
                        items:
                          type: object
                          required: [name, clients]
                          properties:
                            name: {$ref: '#/components/schemas/TokenName'}
                            clients: {$ref: '#/components/schemas/TokenClients'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Retry'}
    post:
      operationId: createToken
      tags: [tokens]
      summary: Creates an access token
      security: [{AccessToken: []}]
      parameters:
        - {name: Trilith-All-Keys, in: header, description: Permits the empty prefix, schema: {type: string, enum: ['true']}}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/TokenRights'}
      responses:
        '201':
          description: The token was created
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema:
                type: object
                required: [name, lagging]
                properties:
                  name: {$ref: '#/components/schemas/TokenName'}
                  token:
                    type: string
                    pattern: '^trl_[0-9a-f]{64}$'
                    description: It cannot be shown again; absent for a client certificate
                  expires_ms: {$ref: '#/components/schemas/TokenExpiry'}
                  lagging: {$ref: '#/components/schemas/Lagging'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
    delete:
      operationId: removeExpiredTokens
      tags: [tokens]
      summary: Removes all access tokens that have expired
      security: [{AccessToken: []}]
      parameters:
        - {name: expired, in: query, required: true, schema: {type: string, enum: ['1']}}
      responses:
        '200':
          description: The tokens were removed
          content:
            application/json:
              schema:
                type: object
                required: [removed, lagging]
                properties:
                  removed: {type: array, items: {$ref: '#/components/schemas/TokenName'}}
                  lagging: {$ref: '#/components/schemas/Lagging'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
  /v1/blocked-names/{name}:
    put:
      operationId: blockName
      tags: [tokens]
      summary: Excludes a common name from the token for any certificate
      security: [{AccessToken: []}]
      parameters:
        - {name: name, in: path, required: true, schema: {$ref: '#/components/schemas/TokenName'}}
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/WaitTimeout'
      responses:
        '200':
          description: The name is blocked
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema:
                type: object
                required: [name, lagging]
                properties:
                  name: {$ref: '#/components/schemas/TokenName'}
                  lagging: {$ref: '#/components/schemas/Lagging'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
    delete:
      operationId: unblockName
      tags: [tokens]
      summary: Frees a blocked name
      security: [{AccessToken: []}]
      parameters:
        - {name: name, in: path, required: true, schema: {$ref: '#/components/schemas/TokenName'}}
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/WaitTimeout'
      responses:
        '200':
          description: The name is free
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema:
                type: object
                required: [name, lagging]
                properties:
                  name: {$ref: '#/components/schemas/TokenName'}
                  lagging: {$ref: '#/components/schemas/Lagging'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
  /v1/tokens/{name}:
    delete:
      operationId: removeToken
      tags: [tokens]
      summary: Removes an access token
      security: [{AccessToken: []}]
      parameters:
        - {name: name, in: path, required: true, schema: {$ref: '#/components/schemas/TokenName'}}
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/WaitTimeout'
      responses:
        '200':
          description: The token was removed
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema:
                type: object
                required: [name, lagging]
                properties:
                  name: {$ref: '#/components/schemas/TokenName'}
                  lagging: {$ref: '#/components/schemas/Lagging'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
  /v1/tokens/{name}/rights:
    post:
      operationId: addTokenRights
      tags: [tokens]
      summary: Adds rights to an access token
      security: [{AccessToken: []}]
      parameters:
        - {name: name, in: path, required: true, schema: {$ref: '#/components/schemas/TokenName'}}
        - {name: Trilith-All-Keys, in: header, description: Permits the empty prefix, schema: {type: string, enum: ['true']}}
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/WaitTimeout'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/GivenRights'}
      responses:
        '200':
          description: The token has the rights; its text, password, roles and expiry are unchanged
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/ChangedRights'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
    put:
      operationId: replaceTokenRights
      tags: [tokens]
      summary: Replaces the rights of an access token
      security: [{AccessToken: []}]
      parameters:
        - {name: name, in: path, required: true, schema: {$ref: '#/components/schemas/TokenName'}}
        - {name: Trilith-All-Keys, in: header, description: Permits the empty prefix, schema: {type: string, enum: ['true']}}
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/WaitTimeout'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/GivenRights'}
      responses:
        '200':
          description: The token has the rights; its text, password, roles and expiry are unchanged
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/ChangedRights'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/tokens/{name}/rotate:
    post:
      operationId: rotateToken
      tags: [tokens]
      summary: Gives an access token a new text, and keeps its earlier texts valid for an overlap
      security: [{AccessToken: []}]
      parameters:
        - {name: name, in: path, required: true, schema: {$ref: '#/components/schemas/TokenName'}}
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [overlap]
              additionalProperties: false
              properties:
                overlap: {type: integer, minimum: 0, maximum: 315360000, description: Seconds for which the earlier texts stay valid at most}
                expires_in: {type: integer, minimum: 1, maximum: 315360000, description: Seconds until the new text expires; by default the previous lifetime}
      responses:
        '200':
          description: The token has a new text
          headers:
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
          content:
            application/json:
              schema:
                type: object
                required: [name, token, lagging]
                properties:
                  name: {$ref: '#/components/schemas/TokenName'}
                  token: {type: string, pattern: '^trl_[0-9a-f]{64}$', description: It cannot be shown again}
                  expires_ms: {$ref: '#/components/schemas/TokenExpiry'}
                  lagging: {$ref: '#/components/schemas/Lagging'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/faults/fail-link:
    post:
      operationId: failLink
      tags: [faults]
      summary: Drops all peer traffic with a node, in both directions
      description: The response is `Broke the link to P` or `The link to P is already broken`.
      parameters: [{$ref: '#/components/parameters/FaultNode'}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [to]
              additionalProperties: false
              properties:
                to:
                  description: 'HOST:PORT of another node, its peer address, or the port of either'
                  oneOf: [{type: string}, {type: integer}]
      responses:
        '200': {$ref: '#/components/responses/Text'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
  /v1/faults/fix-link:
    post:
      operationId: fixLink
      tags: [faults]
      summary: Restores the peer traffic with a node
      description: The nodes make new connections. The response is `Fixed the link to P` or `The link to P is not broken`.
      parameters: [{$ref: '#/components/parameters/FaultNode'}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [to]
              additionalProperties: false
              properties:
                to:
                  description: 'HOST:PORT of another node, its peer address, or the port of either'
                  oneOf: [{type: string}, {type: integer}]
      responses:
        '200': {$ref: '#/components/responses/Text'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
  /v1/faults/pause:
    post:
      operationId: pauseNode
      tags: [faults]
      summary: Makes the event loop sleep once for the given time
      description: The response, `Pausing for N ms`, is sent before the pause.
      parameters: [{$ref: '#/components/parameters/FaultNode'}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [ms]
              additionalProperties: false
              properties:
                ms: {type: integer, minimum: 0, maximum: 60000}
      responses:
        '200': {$ref: '#/components/responses/Text'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
  /v1/faults/slow-disk:
    post:
      operationId: simulateSlowDisk
      tags: [faults]
      summary: Delays every log flush by the given time; 0 ends the fault
      parameters: [{$ref: '#/components/parameters/FaultNode'}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [ms]
              additionalProperties: false
              properties:
                ms: {type: integer, minimum: 0, maximum: 5000}
      responses:
        '200': {$ref: '#/components/responses/Text'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
  /v1/faults/full-disk:
    post:
      operationId: simulateFullDisk
      tags: [faults]
      summary: Treats the file system as full, or ends that fault
      parameters: [{$ref: '#/components/parameters/FaultNode'}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: ['on']
              additionalProperties: false
              properties:
                'on': {type: boolean}
      responses:
        '200': {$ref: '#/components/responses/Text'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
  /v1/faults/fix-all:
    post:
      operationId: fixAll
      tags: [faults]
      summary: Restores all links that the node has broken, and ends its slow and full disk
      parameters: [{$ref: '#/components/parameters/FaultNode'}]
      responses:
        '200': {$ref: '#/components/responses/Text'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
  /v1/faults/fail-process:
    post:
      operationId: failProcess
      tags: [faults]
      summary: Ends the process immediately, like SIGKILL; only another member responds
      description: The node closes the connection. A member that has passed the request on responds with `The process dies`.
      parameters: [{$ref: '#/components/parameters/FaultNode'}]
      responses:
        '200': {$ref: '#/components/responses/Text'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
  /v1/debug/{name}:
    get:
      operationId: getDebugState
      tags: [faults]
      summary: Returns internal state of the node; does not need a quorum
      description: >-
        blockchain (bc) is the same as /v1/log, and kvstore (kv) the same as GET /v1/kv on this replica, each with the same
        parameters. requestQueue (rq) has the waiting requests, serverList (sl) the members, and brokenLinks (bl) the nodes
        whose links are broken. An unknown name returns 404 `Does not exist`.
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
            enum: [blockchain, bc, kvstore, kv, depth, requestQueue, rq, serverList, sl, brokenLinks, bl]
      responses:
        '200':
          description: The requested state
          headers:
            Trilith-Applied: {$ref: '#/components/headers/Applied'}
            Trilith-Age-Ms: {$ref: '#/components/headers/AgeMs'}
          content:
            application/json:
              schema:
                oneOf:
                  - {$ref: '#/components/schemas/Log'}
                  - {$ref: '#/components/schemas/Page'}
                  - {$ref: '#/components/schemas/Depth'}
                  - {$ref: '#/components/schemas/RequestQueue'}
                  - {$ref: '#/components/schemas/ServerList'}
                  - {$ref: '#/components/schemas/BrokenLinks'}
        '400': {$ref: '#/components/responses/Error'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}
        '410': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '421': {$ref: '#/components/responses/UnknownHost'}
        '429': {$ref: '#/components/responses/Retry'}
        '500': {$ref: '#/components/responses/Error'}
        '503': {$ref: '#/components/responses/Retry'}
  /admin/status:
    get:
      operationId: getAdminStatus
      tags: [node]
      summary: Returns this node's view of the data group, as a flat object
      responses:
        '200':
          description: Status
          content:
            application/json:
              schema:
                type: object
                required: [version, revision, self, state, leader, has_quorum, partner_nodes_count,
                           log_len, last_applied, commit_idx, leader_commit_idx, raft_term,
                           next_node_idx_count, match_idx_count, uptime, self_code_version,
                           enabled_code_version, readonly_nodes_count]
                properties:
                  version: {type: string}
                  revision: {type: string, enum: [deprecated]}
                  self: {type: string, description: The address of this node}
                  state: {type: integer, enum: [0, 1, 2], description: '0 for a follower, 1 for a candidate, 2 for the leader'}
                  leader: {type: string, nullable: true, description: The address of the leader}
                  has_quorum: {type: boolean}
                  partner_nodes_count: {type: integer, description: The number of peers}
                  log_len: {type: integer, description: The index of the last entry}
                  last_applied: {type: integer, description: The applied index}
                  commit_idx: {type: integer, description: The commit index}
                  leader_commit_idx: {type: integer, description: The leader's commit index}
                  raft_term: {type: integer}
                  next_node_idx_count: {type: integer, description: The number of next_node_idx_server fields; 0 on followers}
                  match_idx_count: {type: integer, description: The number of match_idx_server fields; 0 on followers}
                  uptime: {type: integer, description: Seconds since the node started}
                  self_code_version: {type: integer}
                  enabled_code_version: {type: integer}
                  readonly_nodes_count: {type: integer, description: The number of learners}
                  group: {type: integer, description: The tablet that these fields describe; only in a sharded cluster}
                  shard: {$ref: '#/components/schemas/ShardOfNode'}
                additionalProperties:
                  type: integer
                  description: >-
                    partner_node_status_server_<address> is 2 if that peer is connected, and otherwise 0. Only the leader has
                    next_node_idx_server_<address> and match_idx_server_<address>, the next index and the match index of that
                    peer.
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '421': {$ref: '#/components/responses/UnknownHost'}
  /:
    get:
      operationId: getRoot
      tags: [node]
      summary: Returns a line of text, or redirects a browser to the dashboard
      security: []
      responses:
        '200': {$ref: '#/components/responses/Text'}
        '302': {$ref: '#/components/responses/ToDashboard'}
        '403': {$ref: '#/components/responses/Forbidden'}
  /ui:
    get:
      operationId: redirectToDashboard
      tags: [node]
      summary: Redirects to the dashboard
      security: []
      responses:
        '302': {$ref: '#/components/responses/ToDashboard'}
        '403': {$ref: '#/components/responses/Forbidden'}
  /ui/:
    get:
      operationId: getDashboard
      tags: [node]
      summary: Returns the dashboard, a web page
      parameters:
        - {$ref: '#/components/parameters/IfChanged'}
        - {name: Accept-Encoding, in: header, schema: {type: string}}
      security: []
      responses:
        '200': {$ref: '#/components/responses/DashboardFile'}
        '304': {$ref: '#/components/responses/DashboardFileUnchanged'}
        '403': {$ref: '#/components/responses/Forbidden'}
  /ui/{file}:
    get:
      operationId: getDashboardFile
      tags: [node]
      summary: Returns a file that the dashboard uses
      parameters:
        - {name: file, in: path, required: true, schema: {type: string, pattern: '^[a-z.]+\.(css|js|svg)$'}}
        - {$ref: '#/components/parameters/IfChanged'}
        - {name: Accept-Encoding, in: header, schema: {type: string}}
      security: []
      responses:
        '200': {$ref: '#/components/responses/DashboardFile'}
        '304': {$ref: '#/components/responses/DashboardFileUnchanged'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/Error'}

components:
  securitySchemes:
    AccessToken:
      type: http
      scheme: bearer
      bearerFormat: trl_ and 64 hex digits
      description: |
        A node without --secret-file ignores the token. With --tls-client-ca, a client certificate can
        stand for a token.
  parameters:
    ShardId:
      name: id
      in: path
      required: true
      description: The id of a shard
      schema: {type: string}
    KvsKey:
      name: key
      in: query
      required: true
      schema: {type: string, pattern: '^[A-Za-z0-9_]{1,250}$'}
    CausalPayload:
      name: causal_payload
      in: query
      description: The payload from an earlier response; dots are ignored
      allowEmptyValue: true
      schema: {type: string, pattern: '^[0-9.]*$'}
    SnapshotId:
      name: id
      in: path
      required: true
      schema: {type: string, pattern: '^[0-9a-f]{16}$'}
    RestoreGroup:
      name: group
      in: query
      required: true
      description: A data group of the new cluster
      schema: {type: integer, minimum: 1, maximum: 24}
    FaultNode:
      name: node
      in: query
      description: The address of the member that gets the fault; by default this node
      schema: {type: string}
    Wait:
      name: wait
      in: query
      description: >-
        With 1, the only successful status is 200, which means that the change is complete. See "Waiting for a change" in
        docs/admin-api.md.
      schema: {type: integer, enum: [0, 1], default: 0}
    WaitTimeout:
      name: timeout
      in: query
      description: The limit of wait=1, in seconds
      schema: {type: integer, minimum: 1, maximum: 604800, default: 3600}
    DryRun:
      name: dry_run
      in: query
      description: Reports what would happen, and changes nothing
      schema: {type: string, enum: ['0', '1']}
    Key:
      name: key
      in: path
      required: true
      description: |
        The rest of the path, including slashes. It has 1 to 4,096 bytes (480 in /keys) after percent-decoding, and is not
        normalised. Each operation also accepts the form /v1/kv?key=KEY, which proxies do not rewrite.
      schema: {type: string, minLength: 1}
    At:
      name: at
      in: query
      description: Reads the state at the position of a checkpoint or a watch; excludes a consistency level
      schema: {$ref: '#/components/schemas/Position'}
    Consistency:
      name: consistency
      in: query
      schema: {type: string, enum: [linearizable, causal, local], default: linearizable}
    ConsistencyHeader:
      name: Trilith-Consistency
      in: header
      description: An alternative to the query parameter consistency
      schema: {type: string, enum: [linearizable, causal, local]}
    CausalToken:
      name: Trilith-Causal-Token
      in: header
      description: The token from an earlier response
      schema: {type: string, pattern: '^[0-9]+$'}
    IfMatch:
      name: If-Match
      in: header
      description: A revision in double quotes, or *. "0" means that the key does not exist. The forms that proxies produce (W/"7", "7-gzip") are also accepted
      schema: {type: string, pattern: '^((W/)?"[0-9]+(-[a-z]+)?"|\*)$'}
    IfNoneMatch:
      name: If-None-Match
      in: header
      schema: {type: string, enum: ['*']}
    IfChanged:
      name: If-None-Match
      in: header
      description: A list of ETags, or *
      schema: {type: string}
    Ttl: {name: ttl, in: query, schema: {$ref: '#/components/schemas/QueryTtl'}}
    Lease: {name: lease, in: query, description: Attaches the key to a lease; not with ttl, schema: {$ref: '#/components/schemas/LeaseId'}}
    IdempotencyKey:
      name: Idempotency-Key
      in: header
      schema: {type: string, minLength: 1, maxLength: 64}
    Sequence:
      name: Trilith-Sequence
      in: header
      description: The number of this write in the session that Idempotency-Key names
      schema: {type: integer, format: int64, minimum: 1}
    Nonce:
      name: Trilith-Nonce
      in: header
      description: A random number that is new for each write of a session, and the same in its retries
      schema: {type: integer, format: int64, minimum: 1}
  headers:
    Revision: {description: Revision of the data, schema: {type: integer, format: int64}}
    CausalToken: {description: A log time to send with a later causal read, schema: {type: string}}
    Node: {description: Address of the node that responded, schema: {type: string}}
    ETag: {description: '"<revision>" of the key', schema: {type: string}}
    Ttl: {description: About the seconds until the key expires, schema: {type: integer}}
    Lease: {description: The lease of the key, schema: {$ref: '#/components/schemas/LeaseId'}}
    ServerTiming:
      description: Milliseconds that a write spent in queue, replicate and apply
      schema: {type: string}
    Replayed: {description: The response is the recorded outcome of an earlier request, schema: {type: string}}
    Outcome:
      description: Whether the request may have been executed
      schema: {type: string, enum: [not_executed, unknown]}
    Authenticate: {description: The scheme of tokens, required: true, schema: {type: string, enum: [Bearer]}}
    ValuePolicy: {description: Keeps a browser from running the value, required: true, schema: {type: string, enum: [sandbox]}}
    NoSniff: {description: Makes a browser obey Content-Type, required: true, schema: {type: string, enum: [nosniff]}}
    SameOrigin: {description: Keeps other pages from embedding the value, required: true, schema: {type: string, enum: [same-origin]}}
    RetryAfter: {description: Seconds to wait before a retry, required: true, schema: {type: integer}}
    Applied: {description: The applied index of the replica that served a local read, schema: {type: integer, format: int64}}
    AgeMs: {description: Milliseconds since that replica was last up to date, schema: {type: integer, format: int64}}
    Age:
      description: 'For a read without a quorum (--tentative-writes): seconds since the node was last up to date'
      schema: {type: integer, format: int64}
    Durability:
      description: 'With --tentative-writes: the write is stored only on this node until there is a quorum'
      schema: {type: string, enum: [tentative]}
  responses:
    Empty:
      description: An empty JSON object
      headers:
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
      content:
        application/json:
          schema: {type: object, additionalProperties: false}
    VersionRules:
      description: The rules
      content:
        application/json:
          schema:
            type: object
            required: [rules, time_us]
            properties:
              rules:
                type: array
                items:
                  type: object
                  required: [prefix, count, deleted_for, state]
                  properties:
                    prefix: {type: string}
                    prefix_encoding: {type: string, enum: [base64]}
                    count: {type: integer, description: The versions of each key; 0 while the rule is being removed}
                    deleted_for: {type: integer, description: The seconds for which a deleted key keeps its versions}
                    state: {type: string, enum: [building, ready, removing, incomplete, clock_set_back]}
                    horizon_us: {type: integer, format: int64, description: The first time whose state is known; only if the rule is ready}
                    horizon_revision: {type: integer, format: int64, description: The first revision whose state is known; only if the rule is ready and there are no shards}
              time_us: {type: integer, format: int64, description: The lowest clock of all tablets}
    Purged:
      description: The values were deleted; the request is safe to repeat
      content:
        application/json:
          schema:
            type: object
            required: [purged]
            properties:
              purged: {type: integer, format: int64, description: The number of values}
              hidden: {type: boolean, description: Reads and watches get no earlier value from the history either; absent below format 10}
    ShardRetry:
      description: There is no quorum, or the change is still in progress
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
        Trilith-Outcome: {$ref: '#/components/headers/Outcome'}
      content:
        application/json:
          schema:
            type: object
            required: [message]
            properties:
              error: {type: string}
              message: {type: string}
    MemberChange:
      description: 200 if nothing is left to do or for a dry run; 202 if the groups are still applying the new placement
      content:
        application/json:
          schema:
            type: object
            properties:
              address: {type: string, description: Absent for reshard}
              shards: {type: integer, description: Only for reshard}
              dry_run: {type: boolean}
              changed: {type: boolean}
              epoch: {type: integer}
              can_lose_before: {type: integer, description: The present can_lose of /v1/cluster}
              can_lose_after: {type: integer, description: 'The value after all moves, predicted from the nodes that this node reaches. After a wait it is the present value, except on a node that has removed itself'}
              survives_zone_loss: {type: boolean, nullable: true, description: The value of /v1/cluster after the change}
              bytes_to_move: {type: integer, description: The approximate amount of data that a new node would receive}
              refused: {type: string, nullable: true, description: 'In a dry run, the code with which the change would be refused'}
              reason: {type: string, nullable: true}
    Value:
      description: The value. If it was stored with another Content-Type, the response has that type instead.
      headers:
        Trilith-TTL: {$ref: '#/components/headers/Ttl'}
        Trilith-Lease: {$ref: '#/components/headers/Lease'}
        ETag: {$ref: '#/components/headers/ETag'}
        Trilith-Revision: {$ref: '#/components/headers/Revision'}
        Trilith-Causal-Token: {$ref: '#/components/headers/CausalToken'}
        Trilith-Node: {$ref: '#/components/headers/Node'}
        Trilith-Applied: {$ref: '#/components/headers/Applied'}
        Trilith-Age-Ms: {$ref: '#/components/headers/AgeMs'}
        Content-Security-Policy: {$ref: '#/components/headers/ValuePolicy'}
        X-Content-Type-Options: {$ref: '#/components/headers/NoSniff'}
        Cross-Origin-Resource-Policy: {$ref: '#/components/headers/SameOrigin'}
      content:
        application/octet-stream:
          schema: {type: string, format: binary}
    ValueHeaders:
      description: The key exists; the headers are the same as for GET
      headers:
        Trilith-TTL: {$ref: '#/components/headers/Ttl'}
        Trilith-Lease: {$ref: '#/components/headers/Lease'}
        ETag: {$ref: '#/components/headers/ETag'}
        Trilith-Revision: {$ref: '#/components/headers/Revision'}
        Trilith-Causal-Token: {$ref: '#/components/headers/CausalToken'}
        Trilith-Node: {$ref: '#/components/headers/Node'}
        Trilith-Applied: {$ref: '#/components/headers/Applied'}
        Trilith-Age-Ms: {$ref: '#/components/headers/AgeMs'}
        Content-Security-Policy: {$ref: '#/components/headers/ValuePolicy'}
        X-Content-Type-Options: {$ref: '#/components/headers/NoSniff'}
        Cross-Origin-Resource-Policy: {$ref: '#/components/headers/SameOrigin'}
    NotModified:
      description: The key has one of the revisions in If-None-Match
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Trilith-TTL: {$ref: '#/components/headers/Ttl'}
        Trilith-Lease: {$ref: '#/components/headers/Lease'}
        Trilith-Applied: {$ref: '#/components/headers/Applied'}
        Trilith-Age-Ms: {$ref: '#/components/headers/AgeMs'}
        Content-Security-Policy: {$ref: '#/components/headers/ValuePolicy'}
        X-Content-Type-Options: {$ref: '#/components/headers/NoSniff'}
        Cross-Origin-Resource-Policy: {$ref: '#/components/headers/SameOrigin'}
    RetryHeaders:
      description: The request was not executed, and can be retried
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
    Written:
      description: The value was written; 201 if the key was created, except for op=incr
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
        Trilith-Revision: {$ref: '#/components/headers/Revision'}
        Trilith-Causal-Token: {$ref: '#/components/headers/CausalToken'}
        Trilith-Node: {$ref: '#/components/headers/Node'}
      content:
        application/json:
          schema:
            type: object
            required: [key, revision, version]
            properties:
              key: {type: string}
              key_encoding: {type: string, enum: [base64]}
              revision: {type: integer, format: int64}
              version: {type: integer, format: int64, description: 0 for op=unlock}
              replaced: {type: boolean, description: Only for PUT and op=append}
              length: {type: integer, description: Only for op=append}
              value: {type: integer, format: int64, description: Only for op=incr}
    Error:
      description: The request failed
      headers:
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Error'}
    Unauthenticated:
      description: The token is missing or unknown (code unauthenticated)
      headers:
        WWW-Authenticate: {$ref: '#/components/headers/Authenticate'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Error'}
    Forbidden:
      description: |
        The token lacks a right or the node does not allow the request (code forbidden), the request came
        without TLS (tls_required), or a web page of another origin sent it (foreign_origin)
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Error'}
    UnknownHost:
      description: >-
        A browser's request has no token, and its Host is not a name of the node (code unknown_host), or
        Trilith-Intended-Node names another node (code wrong_node)
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Error'}
    ConditionFailed:
      description: The condition does not hold; ETag and the body have the current revision
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Error'}
    Retry:
      description: The request was not executed, and can be retried
      headers:
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Error'}
    Unknown:
      description: The request may have been executed, or may still be executed
      headers:
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Error'}
    StoreWritten:
      description: The value was written; 201 if the key was created
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
        Trilith-Durability: {$ref: '#/components/headers/Durability'}
      content:
        application/json:
          schema:
            type: object
            required: [message, replaced, version, causal-metadata, shard-id]
            properties:
              message: {type: string, enum: [Added successfully, Updated successfully]}
              replaced: {type: boolean}
              version: {$ref: '#/components/schemas/LogTime'}
              causal-metadata: {$ref: '#/components/schemas/LogTime'}
              shard-id: {$ref: '#/components/schemas/ShardId'}
    StoreAbsent:
      description: The key does not exist
      headers:
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
      content:
        application/json:
          schema:
            type: object
            required: [doesExist, error, message]
            properties:
              doesExist: {type: boolean, enum: [false]}
              error: {type: string, enum: [Key does not exist]}
              message: {type: string}
    StoreError:
      description: The request failed; the error field gives the reason
      headers:
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Outcome: {$ref: '#/components/headers/Outcome'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/StoreError'}
    StoreConditionFailed:
      description: The condition does not hold; ETag has the current revision if the key exists
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Outcome: {$ref: '#/components/headers/Outcome'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/StoreError'}
    StoreRetry:
      description: The request can be retried; Trilith-Outcome says whether it may have been executed
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Outcome: {$ref: '#/components/headers/Outcome'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/StoreError'}
    ShardMessage:
      description: The result, or the reason why the request was refused
      content:
        application/json:
          schema:
            type: object
            required: [message]
            properties:
              message: {type: string}
    KvsWritten:
      description: The value was written; 201 if the key was created
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
        Trilith-Durability: {$ref: '#/components/headers/Durability'}
      content:
        application/json:
          schema:
            type: object
            required: [msg, partition_id, causal_payload, timestamp, replaced]
            properties:
              msg: {type: string, enum: [success]}
              partition_id: {type: integer, minimum: 0}
              causal_payload: {type: string, pattern: '^[0-9]+$'}
              timestamp: {type: string, pattern: '^[0-9]+$'}
              replaced: {type: integer, enum: [0, 1]}
    KvsError:
      description: The request failed; the error field gives the reason
      headers:
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
        Trilith-Outcome: {$ref: '#/components/headers/Outcome'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KvsError'}
    KvsConditionFailed:
      description: The condition does not hold; ETag has the current revision if the key exists
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Outcome: {$ref: '#/components/headers/Outcome'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KvsError'}
    KvsRetry:
      description: The request can be retried; Trilith-Outcome says whether it may have been executed
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Outcome: {$ref: '#/components/headers/Outcome'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KvsError'}
    Readiness:
      description: Text, or JSON with the parameter verbose
      content:
        text/plain:
          schema: {type: string}
        application/json:
          schema:
            type: object
            required: [ready, stage]
            properties:
              ready: {type: boolean}
              stage: {$ref: '#/components/schemas/Stage'}
              reason: {type: string, description: Why the node is not ready}
              without_leader: {type: array, items: {type: integer}, description: Groups with no known leader that has a quorum}
              catching_up:
                type: array
                items: {type: integer}
                description: Groups whose replica on this node is missing or lags
              not_voting: {type: array, items: {type: integer}, description: Groups whose replica on this node does not vote yet}
              damaged: {type: array, items: {type: integer}, description: Groups whose table on this node is damaged}
              group: {type: integer, description: 'The group that is not ready, or the data group'}
              leader: {type: string, nullable: true}
              has_quorum: {type: boolean}
              applied: {type: integer}
              commit: {type: integer}
              leader_commit: {type: integer}
              replay_left: {type: integer}
              digests: {type: string, enum: [agree, differ, diverged]}
              space: {$ref: '#/components/schemas/Space'}
              warning: {type: string, nullable: true, description: Low free space or calls of another cluster or a --view that differs from the members or a store that was set aside or peers with another secret}
              tokens: {type: string, description: A warning that the node may still accept removed tokens}
              can_lose: {type: integer, description: Absent until the cluster has formed}
    ToDashboard:
      description: The dashboard's address, for requests that accept text/html
      headers:
        Location: {required: true, schema: {type: string, enum: [ui/]}}
    DashboardFileUnchanged:
      description: The cached file is still valid
      headers:
        ETag: {description: A hash of the file, required: true, schema: {type: string}}
        Cache-Control: {required: true, schema: {type: string, enum: [no-cache]}}
        Vary: {required: true, schema: {type: string, enum: [Accept-Encoding]}}
        Content-Security-Policy: {required: true, schema: {type: string}}
        X-Content-Type-Options: {required: true, schema: {type: string, enum: [nosniff]}}
    DashboardFile:
      description: One file of the dashboard
      headers:
        ETag: {description: A hash of the file, required: true, schema: {type: string}}
        Cache-Control: {required: true, schema: {type: string, enum: [no-cache]}}
        Vary: {required: true, schema: {type: string, enum: [Accept-Encoding]}}
        Content-Encoding: {schema: {type: string, enum: [gzip]}}
        Content-Security-Policy:
          description: The page may use only these files and the API of the same node
          required: true
          schema: {type: string}
        X-Content-Type-Options: {required: true, schema: {type: string, enum: [nosniff]}}
      content:
        text/html:
          schema: {type: string}
        text/css:
          schema: {type: string}
        text/javascript:
          schema: {type: string}
        image/svg+xml:
          schema: {type: string}
    Text:
      description: Text
      content:
        text/plain:
          schema: {type: string}
  schemas:
    Sample:
      type: object
      required: [time_ms, reads, writes, errors, p50_us, p99_us, commit_p50_us, commit_p99_us, free_bytes, data_bytes, memory_bytes]
      properties:
        time_ms: {type: integer, format: int64}
        reads: {type: integer, description: Per second}
        writes: {type: integer, description: Per second}
        errors: {type: integer, description: Per second}
        p50_us: {type: integer, nullable: true}
        p99_us: {type: integer, nullable: true}
        commit_p50_us: {type: integer, nullable: true}
        commit_p99_us: {type: integer, nullable: true}
        free_bytes: {type: integer, format: int64}
        data_bytes: {type: integer, format: int64}
        memory_bytes: {type: integer, format: int64}
    ReplicaState:
      type: object
      required: [time_ms, group, role, term, leader, first, last, commit, applied, terms]
      properties:
        time_ms: {type: integer, format: int64}
        group: {type: integer}
        role: {type: string, enum: [follower, precandidate, candidate, leader]}
        term: {type: integer, format: int64}
        leader: {type: string, nullable: true}
        first: {type: integer, format: int64}
        last: {type: integer, format: int64}
        commit: {type: integer, format: int64}
        applied: {type: integer, format: int64}
        terms:
          type: array
          maxItems: 8
          description: The newest runs of entries with equal terms, each as its first index and its term
          items: {type: array, minItems: 2, maxItems: 2, items: {type: integer, format: int64}}
    Space:
      type: string
      enum: [ok, disk_full, map_full]
      description: The error with which the node would refuse new data as a leader; ok if there is none or it is unknown
    Page:
      type: object
      required: [items, next, count]
      properties:
        items:
          type: array
          items: {$ref: '#/components/schemas/Item'}
        next: {type: string, nullable: true}
        next_encoding: {type: string, enum: [base64]}
        count: {type: integer, format: int64}
    VersionIndex:
      type: object
      description: The lasting versions of a key. Times are Unix times in microseconds.
      required: [key, first_us, first_revision, versions]
      properties:
        key: {type: string}
        key_encoding: {type: string, enum: [base64]}
        first_us: {type: integer, format: int64, description: The time of the key's first version ever}
        first_revision: {type: integer, format: int64, description: The revision of that version}
        purged_us: {type: integer, format: int64, description: The time of the last purge}
        purged_by: {type: string, description: The author of the last purge}
        versions:
          type: array
          description: Newest first
          items:
            type: object
            required: [revision, time_us, change]
            properties:
              revision: {type: integer, format: int64}
              time_us: {type: integer, format: int64}
              change: {type: string, enum: [put, delete, expire, touch]}
              author: {type: string, description: The name of the token that made the change}
              bytes: {type: integer, description: The size of the value; absent for delete and expire}
              attempt_us: {type: integer, format: int64, description: Equal in all parts of a transaction across tablets}
              expires: {type: boolean, description: The version had a TTL or a lease}
              purged: {type: boolean, description: The value is gone}
              adopted: {type: boolean, description: 'The key was found in this state at time_us, and the change happened earlier'}
              last_revision: {type: integer, format: int64, description: The last of the equal writes that count as this version}
              repeated: {type: boolean, description: 'The entry is the key''s last write, which has only repeated the next version of the list'}
    Log:
      type: object
      required: [group, first, last, commit, blocks, next]
      properties:
        group: {type: integer}
        first: {type: integer, format: int64, description: The oldest index; a from below it returns 410 compacted}
        last: {type: integer, format: int64}
        commit: {type: integer, format: int64}
        blocks:
          type: array
          items: {$ref: '#/components/schemas/Block'}
        next: {type: integer, format: int64, nullable: true, description: The from of the next page}
    Queues:
      type: object
      description: The work that is waiting on this node, and its limits
      required: [requests, requests_max, request_bytes, request_bytes_max, log_batches, connections]
      properties:
        requests: {type: integer}
        requests_max: {type: integer}
        request_bytes: {type: integer, format: int64}
        request_bytes_max: {type: integer, format: int64}
        log_batches: {type: integer}
        connections: {type: integer}
    Depth:
      type: object
      required: [depth, tentative]
      properties:
        depth: {type: integer, format: int64, description: Index of the last committed entry}
        tentative: {type: integer, format: int64, description: Number of entries after that index}
    RequestQueue:
      type: object
      required: [queues]
      properties:
        queues: {$ref: '#/components/schemas/Queues'}
        writes:
          type: array
          description: Up to 100 waiting writes; absent until the cluster has formed
          items:
            type: object
            required: [state, age_ms, of_peer]
            properties:
              state: {type: string}
              age_ms: {type: integer}
              of_peer: {type: boolean, description: Whether another node forwarded the write}
              index: {type: integer, format: int64, description: Only for a write that is in the log}
              leader: {type: string, nullable: true, description: Only for a write that was sent to a leader}
    ServerList:
      type: object
      required: [servers]
      properties:
        servers:
          type: array
          items:
            type: object
            required: [address, peer_address, role, connected]
            properties:
              address: {type: string}
              peer_address: {type: string}
              role: {type: string, enum: [learner, voter, non_voter, leaving]}
              connected: {type: boolean}
    BrokenLinks:
      type: object
      required: [broken_links]
      properties:
        broken_links: {type: array, items: {type: string}}
    Block:
      type: object
      required: [index, term, type, time, operation, hash, previous_hash, status]
      properties:
        index: {type: integer, format: int64}
        term: {type: integer, format: int64}
        type: {type: string, enum: [genesis, noop, command, configuration]}
        time: {type: string, nullable: true}
        operation: {$ref: '#/components/schemas/LogOperation'}
        hash: {type: string, description: The XXH3-128 of previous_hash and the entry}
        previous_hash: {type: string}
        status: {type: string, enum: [decided, tentative], description: 'Entries up to commit are decided; later ones are tentative, and may still be replaced'}
    LogOperation:
      type: object
      nullable: true
      description: The effect of the entry; null for a noop
      required: [op]
      properties:
        op:
          type: string
          enum: [put, delete, append, list_append, incr, txn, mark, load, seal, touch, grant, renew, revoke, tick, delete_range,
                 compact, prepare, decide, finish, resolve, forget, hold, release, rule, sweep, purge, read_only, lock, unlock,
                 genesis, configuration]
        ttl: {$ref: '#/components/schemas/Ttl'}
        lease: {$ref: '#/components/schemas/LeaseId'}
        author: {type: string, description: The name of the token that sent the command; absent for anonymous clients and below format 9}
        stamp_us: {type: integer, format: int64, description: The time of the lease clock}
        start: {type: string, description: Only for delete_range}
        start_encoding: {type: string, enum: [base64]}
        end: {type: string, description: Only for delete_range}
        end_encoding: {type: string, enum: [base64]}
        key: {type: string}
        key_encoding: {type: string, enum: [base64]}
        if_match:
          description: A revision, or *
          oneOf:
            - {type: integer, format: int64}
            - {type: string, enum: ['*']}
        if_none_match: {type: string, enum: ['*']}
        by: {type: integer, format: int64, description: Only for incr}
        format_version: {type: integer, description: Only for mark}
        revision: {type: integer, format: int64, description: Only for compact}
        value_bytes: {type: integer}
        content_type: {type: string}
        value: {type: string, description: Absent if the value is longer than 256 bytes}
        encoding: {type: string, enum: [base64]}
        idempotency_key_hash: {type: string}
        sequence: {type: integer, format: int64}
        if: {type: array, items: {$ref: '#/components/schemas/LogTxnCondition'}}
        then: {type: array, items: {$ref: '#/components/schemas/LogTxnOperation'}}
        else: {type: array, items: {$ref: '#/components/schemas/LogTxnOperation'}}
        cluster_id: {type: string, description: Only for genesis}
        members: {type: array, description: Only for genesis, items: {type: string}}
        epoch: {type: integer, format: int64, description: Only for a configuration}
        voters: {type: array, description: Store ids; only for a configuration, items: {type: string}}
        learners: {type: array, description: Only for a configuration, items: {type: string}}
        outgoing: {type: array, description: Only for a configuration, items: {type: string}}
    LogTxnCondition:
      type: object
      required: [key]
      properties:
        key: {type: string}
        key_encoding: {type: string, enum: [base64]}
        revision: {type: integer, format: int64}
        version: {type: integer, format: int64}
        create_revision: {type: integer, format: int64}
        lease: {$ref: '#/components/schemas/LeaseId'}
        exists: {type: boolean}
        value_bytes: {type: integer}
        value: {type: string}
        encoding: {type: string, enum: [base64]}
        comparison: {type: string, enum: ['>', '<', '!='], description: Absent for equality}
        end: {type: string, description: Only for a range from `key` on; empty for no bound}
        end_encoding: {type: string, enum: [base64]}
    LogTxnOperation:
      type: object
      required: [op]
      properties:
        op: {type: string, enum: [put, get, delete, append, incr, delete_range, txn]}
        start: {type: string}
        start_encoding: {type: string, enum: [base64]}
        end: {type: string}
        end_encoding: {type: string, enum: [base64]}
        if: {type: array, items: {$ref: '#/components/schemas/LogTxnCondition'}}
        then: {type: array, items: {type: object}, description: The operations of a nested transaction}
        else: {type: array, items: {type: object}}
        keeps_value: {type: boolean}
        keeps_expiry: {type: boolean}
        key: {type: string}
        key_encoding: {type: string, enum: [base64]}
        by: {type: integer, format: int64}
        value_bytes: {type: integer}
        content_type: {type: string}
        value: {type: string}
        encoding: {type: string, enum: [base64]}
        ttl: {$ref: '#/components/schemas/Ttl'}
        lease: {$ref: '#/components/schemas/LeaseId'}
    Ttl: {type: integer, minimum: 1, maximum: 1000000000, description: A time to live in seconds}
    QueryTtl: {type: string, pattern: '^[0-9]+(ms|s|m|h)?$', description: 'A time to live of 1 to 1000000000 whole seconds; the default unit is s'}
    LeaseId: {type: string, pattern: '^[0-9]+$'}
    Position: {type: string, pattern: '^[0-9]+(\.[0-9]+)*(@[0-9a-f]{16})?$', description: 'A revision; for a range with shards, one for each tablet. It ends with @ and the first digits of the cluster id, which a request may omit.'}
    WatchLine:
      type: object
      required: [position, events]
      properties:
        position: {$ref: '#/components/schemas/Position'}
        events:
          type: array
          items:
            type: object
            required: [op, key, revision]
            properties:
              op: {type: string, enum: [put, delete]}
              key: {type: string}
              key_encoding: {type: string, enum: [base64]}
              value: {type: string}
              encoding: {type: string, enum: [utf-8, base64]}
              revision: {type: integer, format: int64}
              version: {type: integer, format: int64}
              expired: {type: boolean, enum: [true]}
              previous:
                type: object
                required: [revision, version]
                properties:
                  value: {type: string}
                  encoding: {type: string, enum: [utf-8, base64]}
                  revision: {type: integer, format: int64}
                  version: {type: integer, format: int64}
    Item:
      type: object
      required: [key, revision, version]
      properties:
        key: {type: string}
        key_encoding: {type: string, enum: [base64], description: Present if the key is not valid UTF-8}
        folder: {type: boolean, description: 'Present for a folder, which has no value and the revision 0'}
        value: {type: string, description: Absent with keys_only}
        bytes: {type: integer, description: 'The size of the value; present in a scan with keys_only'}
        encoding: {type: string, enum: [utf-8, base64]}
        content_type: {type: string, description: Present with content_types if the value has a content type}
        revision: {type: integer, format: int64}
        version: {type: integer, format: int64}
        ttl: {$ref: '#/components/schemas/Ttl'}
        lease: {$ref: '#/components/schemas/LeaseId'}
    Condition:
      type: object
      description: A key and one of revision, version, value and exists
      required: [key]
      additionalProperties: false
      properties:
        key: {type: string}
        key_encoding: {type: string, enum: [utf-8, base64]}
        revision: {type: integer, minimum: 0, description: '0: the key does not exist'}
        version: {type: integer, minimum: 0, description: '0: the key does not exist'}
        value: {type: string}
        encoding: {type: string, enum: [utf-8, base64]}
        exists: {type: boolean}
    Operation:
      type: object
      description: value and content_type apply only to put and append; by applies only to incr
      required: [op, key]
      additionalProperties: false
      properties:
        op: {type: string, enum: [put, get, delete, append, incr]}
        key: {type: string}
        key_encoding: {type: string, enum: [utf-8, base64]}
        value: {type: string}
        encoding: {type: string, enum: [utf-8, base64]}
        content_type: {type: string, maxLength: 255}
        by: {type: integer, format: int64, default: 1}
        ttl: {$ref: '#/components/schemas/Ttl'}
        lease: {$ref: '#/components/schemas/LeaseId'}
        keep_expiry:
          type: boolean
          description: Only for put, and within one tablet. Keeps the deadline or lease of the key, which must exist; not with ttl or lease
    OperationResult:
      type: object
      required: [op, key]
      properties:
        op: {type: string, enum: [put, get, delete, append, incr]}
        key: {type: string}
        key_encoding: {type: string, enum: [base64]}
        exists: {type: boolean, description: Only for get}
        deleted: {type: boolean, description: Only for delete}
        value:
          description: The value for get, or the new number for incr
          oneOf:
            - {type: string}
            - {type: integer, format: int64}
        encoding: {type: string, enum: [utf-8, base64], description: Only for get}
        content_type: {type: string, description: Only for get}
        length: {type: integer, description: Only for append}
        revision: {type: integer, format: int64, nullable: true, description: Null if the revision of a write in a transaction across tablets is not known}
        version: {type: integer, format: int64}
        replaced: {type: boolean, description: 'Only for put, append and incr'}
    LogTime:
      type: string
      pattern: '^[0-9]+$'
      description: Log time in microseconds
    CausalMetadata:
      anyOf:
        - {type: string, nullable: true, pattern: '^[0-9]*$'}
        - {type: integer, minimum: 0}
      description: The metadata from an earlier response; it may be omitted or empty
    ShardId:
      description: A number, or a string with --list-format string
      oneOf:
        - {type: integer, minimum: 1}
        - {type: string}
    StoreError:
      type: object
      required: [error, message]
      properties:
        error: {type: string}
        message: {type: string, description: 'Names the method of the request, as in Error in GET'}
    KvsError:
      type: object
      required: [msg, error]
      properties:
        msg: {type: string, enum: [error]}
        error: {type: string}
    Error:
      type: object
      required: [error]
      properties:
        error:
          type: object
          required: [code, message, outcome]
          properties:
            code: {type: string}
            message: {type: string}
            outcome: {type: string, enum: [not_executed, unknown]}
            revision: {type: integer, format: int64, description: Only with the code condition_failed}
            first: {type: integer, format: int64, description: Only with the code compacted}
            index: {type: integer, format: int64, description: Only with the code log_damaged}
            tablet: {type: integer, description: 'Only with the code locked, in a response about one tablet'}
            deleted: {type: integer, format: int64, description: The keys of a range that were deleted before the error}
            branch: {type: string, enum: [then, else], description: The branch in which a transaction failed}
            operation: {type: integer, description: The position of the failed operation in that branch}
    TokenName: {type: string, pattern: '^[^\x00-\x1f\x7f-\x9f"\\]{1,64}$', description: 'At most 64 bytes of UTF-8 without control characters, quotation marks and backslashes; percent-encoded in a path'}
    TokenRights:
      type: object
      required: [name]
      additionalProperties: false
      description: read and write together have at most 32 prefixes, each of at most 480 bytes. root can be added only with certificate
      properties:
        name: {$ref: '#/components/schemas/TokenName'}
        read: {type: array, items: {type: string}, description: Prefixes of the keys that the token may read}
        write: {type: array, items: {type: string}, description: Prefixes of the keys that the token may read and write}
        admin: {type: boolean, default: false}
        backup: {type: boolean, default: false, description: The token may read snapshots and use /v1/schedule}
        certificate: {type: boolean, default: false, description: The token belongs to a client certificate with this name}
        any_certificate: {type: boolean, default: false, description: The token stands for verified certificates without their own token; only one token may have this}
        expires_in: {type: integer, minimum: 1, maximum: 315360000, description: Seconds until the token expires; by default it never does}
    GivenRights:
      type: object
      additionalProperties: false
      description: A token has at most 32 prefixes, each of at most 480 bytes. POST refuses the value false, because it takes no right away
      properties:
        read: {type: array, items: {type: string}, description: Prefixes of the keys that the token may read}
        write: {type: array, items: {type: string}, description: Prefixes of the keys that the token may read and write}
        admin: {type: boolean}
        backup: {type: boolean}
    HeldRights:
      type: object
      required: [read, write, admin, backup, roles]
      properties:
        read: {type: array, items: {type: string}}
        write: {type: array, items: {type: string}}
        admin: {type: boolean}
        backup: {type: boolean}
        roles: {type: array, items: {$ref: '#/components/schemas/TokenName'}}
    ChangedRights:
      type: object
      required: [name, before, after, lagging]
      properties:
        name: {$ref: '#/components/schemas/TokenName'}
        before: {$ref: '#/components/schemas/HeldRights'}
        after: {$ref: '#/components/schemas/HeldRights'}
        lagging: {$ref: '#/components/schemas/Lagging'}
    TokenExpiry: {type: integer, format: int64, description: Unix time in milliseconds at which the token expires; absent if it never does}
    LastBackup:
      type: object
      nullable: true
      description: The last backup that was recorded; null if there is none
      required: [time_ms, age_s, bytes, destination, interval_s]
      properties:
        time_ms: {type: integer, format: int64, description: Unix time in milliseconds at which the backup began}
        age_s: {type: integer}
        bytes: {type: integer, format: int64}
        destination: {type: string}
        interval_s: {type: integer, description: The intended interval between backups}
    BackupSchedule:
      type: object
      required: [name, overdue, last]
      properties:
        name: {type: string, description: Empty for the unnamed schedule}
        overdue: {type: boolean}
        last: {$ref: '#/components/schemas/LastBackup'}
    ArchiveSchedule:
      type: object
      required: [name, overdue, last]
      properties:
        name: {type: string}
        overdue: {type: boolean}
        last:
          type: object
          nullable: true
          description: The newest restore point; null if there is none
          required: [time_ms, age_s]
          properties:
            time_ms: {type: integer, format: int64}
            age_s: {type: integer}
    ScheduleName: {type: string, pattern: '^[ -~]{1,400}$', description: Identifies a destination; requests without a name share one schedule}
    ScheduleChange:
      type: object
      required: [cluster_id, time_ms]
      properties:
        cluster_id: {type: string}
        time_ms: {type: integer, format: int64, description: Unix time in milliseconds by the clocks of the cluster}
    ListedToken:
      type: object
      required: [name, read, write, admin, backup, certificate, expired]
      properties:
        name: {$ref: '#/components/schemas/TokenName'}
        read: {type: array, items: {type: string}}
        write: {type: array, items: {type: string}}
        admin: {type: boolean}
        backup: {type: boolean}
        certificate: {type: boolean}
        any_certificate: {type: boolean, description: Absent if false}
        password: {type: boolean, description: Absent if the token has no password}
        roles: {type: array, items: {$ref: '#/components/schemas/TokenName'}, description: Absent if the token has no role}
        expired: {type: boolean, description: The token has expired by the clock of this node}
        created_ms: {type: integer, format: int64, description: Unix time in milliseconds of the creation or the last rotation; absent if unknown}
        expires_ms: {$ref: '#/components/schemas/TokenExpiry'}
        overlap_end_ms: {type: integer, format: int64, description: Unix time in milliseconds until which an earlier text is valid; absent if none is}
    TokenClients:
      type: array
      description: The last clients of a token, the most recent first
      maxItems: 8
      items:
        type: object
        required: [address, last_used_ms]
        properties:
          address: {type: string, description: The IP address}
          certificate: {type: string, description: The common name; only for the token for any certificate}
          last_used_ms: {type: integer, format: int64, description: Unix time in milliseconds}
    ListedRole:
      type: object
      required: [name, read, write, read_keys, write_keys]
      properties:
        name: {$ref: '#/components/schemas/TokenName'}
        read: {type: array, items: {type: string}, description: Prefixes}
        write: {type: array, items: {type: string}, description: Prefixes}
        read_keys: {type: array, items: {type: string}, description: Single keys}
        write_keys: {type: array, items: {type: string}, description: Single keys}
    Finding:
      type: object
      required: [severity, code, text, nodes, refuses_writes]
      properties:
        severity: {type: string, enum: [error, warning, progress, ok, info], description: 'From the most to the least severe; progress is a change that ends by itself'}
        text: {type: string, description: 'One or two lines for people, which may change in any release'}
        nodes: {type: array, items: {type: string}, description: 'The addresses of the members concerned, if the finding names any'}
        refuses_writes: {type: boolean, description: 'Whether some or all writes through this node fail or wait. `trilith status` then exits with 5'}
        code:
          type: string
          description: |
            The check that has made the finding. A code keeps its meaning, and later releases may add codes.

            | code | severity | meaning |
            |---|---|---|
            | `no_cluster` | warning, refuses writes | The node has not formed or joined a cluster yet |
            | `forming` | warning, refuses writes | Groups wait for their first leader, or a joiner has not heard from one |
            | `restoring` | error, refuses writes | The cluster waits for a restore, or a restore is not complete |
            | `other_cluster` | error, refuses writes | Another cluster claims the only member |
            | `no_quorum` | error, refuses writes | Too few voters of a cluster without shards are up |
            | `shard_no_quorum` | error, refuses writes | Too few voters of some tablets of a shard are up |
            | `too_damaged` | error, refuses writes | Too few replicas are both reachable and intact |
            | `no_space` | error, refuses writes | Too few voters have free space |
            | `read_only` | error, refuses writes | Some or all tablets have been made read-only |
            | `membership_no_quorum` | warning | Group 0 has no quorum, so members cannot be changed |
            | `below_quorum` | error, refuses writes | `can_lose` is negative; only a warning if no data group is affected |
            | `table_damaged` | error | A table is damaged, and no intact copy is connected |
            | `table_repairing` | warning | A damaged table is being repaired, or its repair needs more space |
            | `log_full` | warning | The log of a damaged replica has no space left |
            | `diverged` | error | A replica differs from most others |
            | `replicas_differ` | warning | A replica has found another one with different data |
            | `node_full` | warning | A node has no free space for new data |
            | `tentative_writes` | info | A node holds tentative writes |
            | `partitioned` | warning | Running nodes form sides without a link between them; `nodes` has all but the largest side |
            | `unreachable` | warning | Members do not respond |
            | `stopped` | info | Unreachable members were shut down on request |
            | `still_heard` | info | The cluster counts unreachable members as up |
            | `link_broken` | warning | Two running nodes have no connection |
            | `no_leader` | warning, refuses writes | A cluster without shards waits for an election; only `progress` during a move |
            | `shard_no_leader` | warning, refuses writes | Tablets of a shard wait for an election; only `progress` during a move |
            | `cut_off` | warning, refuses writes | This node reaches no leader, but other nodes accept writes |
            | `keys_locked` | warning | Transactions have locked keys for more than five seconds |
            | `slow_disk` | warning | A log commit hangs, or fault injection slows the disk |
            | `restarting` | warning | A node restarts repeatedly |
            | `lagging` | warning | A replica makes no progress |
            | `slow_commits` | warning | A node's log commits take far longer than those of other nodes |
            | `drained` | info | A node leads only if no other node can |
            | `disk_saturated` | warning | A disk needs more IOPS or bandwidth for this load |
            | `leaving` | info | A member is being removed |
            | `demoted` | info | A member has lost its votes |
            | `replaced` | info | A member has been replaced |
            | `new_store` | warning | A member's address has a new data directory |
            | `replacement_paused` | info | The replacement of dead members is paused |
            | `replacement_blocked` | warning | A dead member cannot be replaced now |
            | `next_step` | info | The cluster will take this step by itself |
            | `action_needed` | warning | The cluster cannot restore its tolerance without an operator |
            | `move_blocked` | warning | Replicas cannot move to a node that is down or full |
            | `moving` | progress | Replicas are being added, moved or removed |
            | `not_ready` | warning | A node is not ready; only `info` if another finding may be the cause |
            | `all_up` | ok | All nodes are up and healthy, and the cluster can lose one |
            | `no_redundancy` | warning | All nodes are up and healthy, but the cluster cannot lose one |
            | `node_warning` | warning | A node has a `warning` in its status |
            | `secrets_differ` | warning | The members use or accept different secrets |
            | `audit_differs` | warning | The members differ in --audit-reads |
            | `audit_failing` | warning | A member has refused its last audited read, because it could not write its log |
            | `reload_failed` | warning | A node cannot use its secret file or a TLS file |
            | `node_open` | warning | A node admits requests without a token, unlike others |
            | `cluster_open` | info | All nodes admit requests without a token |
            | `upgrade_unfinished` | warning | All members know newer formats than the cluster uses |
            | `job_aborted` | info | A node has aborted a job within a day; a warning if that has left a table unverified |
            | `can_lose` | info | The number of nodes that may still fail |
            | `tolerance_limited` | info | The groups that determine that number |
            | `must_return` | info | The missing voters of the groups without a quorum |
            | `recovery` | info | The procedure to follow if these cannot return |
            | `no_zone` | warning | Some members have no zone, unlike others |
            | `zone_dependent` | warning | The cluster would not survive the loss of one zone |
            | `zones_spread` | info | No group depends on a single zone |
            | `backup` | info | The last backup of a schedule; a warning if it is overdue or missing |
            | `archive` | info | The newest restore point of a log archive; a warning if it is overdue or missing |
    Lagging:
      type: array
      items: {type: string}
      description: The addresses of the members that have not confirmed the change within two seconds
    ShardOfNode: {type: integer, nullable: true, description: Null if the node belongs to no shard}
    Stage: {type: string, enum: [bootstrap, replay, running, stopping]}
    Latency:
      type: object
      properties:
        count: {type: integer, format: int64}
        p50_us: {type: integer}
        p99_us: {type: integer}
        max_us: {type: integer}
    Tentative:
      type: object
      description: Writes that the node has accepted without a quorum
      properties:
        enabled: {type: boolean, description: Whether the node accepts such writes}
        writes: {type: integer, description: Writes that are waiting to be sent}
        bytes: {type: integer, format: int64}
        committed: {type: integer, format: int64, description: Writes committed since the node started}
        dropped: {type: integer, format: int64, description: Writes dropped since the node started}
    Transfer:
      type: object
      description: A snapshot that is being sent or received
      properties:
        group: {type: integer}
        to: {type: string, nullable: true, description: Only for an outgoing snapshot}
        from: {type: string, nullable: true, description: Only for an incoming snapshot}
        stage: {type: string}
        index: {type: integer, format: int64}
        rows: {type: integer, format: int64}
        bytes_done: {type: integer, format: int64}
        bytes: {type: integer, format: int64}
        bytes_per_s: {type: integer, format: int64, description: Only for an outgoing snapshot}
        age_ms: {type: integer}
    GroupStatus:
      type: object
      properties:
        group: {type: integer}
        role: {type: string, enum: [follower, precandidate, candidate, leader]}
        term: {type: integer}
        leader: {type: string, nullable: true}
        has_quorum: {type: boolean}
        first: {type: integer}
        last: {type: integer}
        durable: {type: integer}
        commit: {type: integer}
        applied: {type: integer}
        flushed: {type: integer}
        leader_commit: {type: integer}
        transfer_to: {type: string, nullable: true}
        leader_transfers: {type: integer}
        disk_stalls: {type: integer}
        revision: {type: integer}
        caught_up: {type: boolean, description: 'False during a repair, and after a crash until the replica has reached a leader and applied the end of its log. Its revision may then be far below the writes that it has. Absent in group 0'}
        rows: {type: integer}
        deadlines: {type: integer}
        leases: {type: integer}
        intents: {type: integer, description: Parts of transactions across tablets that hold locks in this tablet}
        intent_age_ms: {type: integer, description: The time for which this replica has had its oldest intent; 0 without intents}
        commit_records: {type: integer, description: Committed transactions across tablets whose other parts may be incomplete}
        purged_revision: {type: integer, format: int64, description: 'The revision of the last purge that hides values of the history, or 0'}
        read_only: {type: string, nullable: true, description: 'The message of a read-only group, or null'}
        history_first: {type: integer, description: The oldest revision that this replica can show to a watch; 0 in group 0}
        backfilling: {type: boolean, description: Whether the replica may still get older events of the history from a peer}
        chain_hash: {type: string, description: 'Only for a caller with the right admin, which includes a caller without a token on an open node'}
        rows_digest: {type: string, description: Only for a caller with the right admin}
        records_digest: {type: string, description: Only for a caller with the right admin}
        versions_digest: {type: string, description: Only for a caller with the right admin}
        digests: {type: string, enum: [agree, differ, diverged], description: 'The result of comparing digests of the state with the other replicas. With agree, no difference was found. With differ, the members in differing have another state than this node. With diverged, this node differs from most replicas, and returns 503 diverged for everything except the status resources'}
        differs_at: {type: integer, description: The first index that differs; absent if the digests agree}
        differing:
          type: array
          description: Members whose state differs from this node's; absent if the digests agree
          items: {type: string, nullable: true}
        idempotency_records: {type: integer}
        memtable_bytes: {type: integer}
        memtable_keys: {type: integer}
        memtables_frozen: {type: integer}
        map_used_bytes: {type: integer, format: int64, description: The size of the table's data}
        file_bytes: {type: integer, format: int64, description: 'The size of the table, including its free pages'}
        table:
          type: string
          enum: [ok, repairing, damaged]
          description: A damaged table is repairing if a peer with an intact replica is connected, and otherwise damaged
        table_checked: {type: boolean, description: False until the node has verified the table after its start}
        repair_missing_bytes: {type: integer, format: int64, description: The free space that the repair of the table lacks}
        refuses_entries: {type: boolean, description: Whether the log of a damaged replica has reached its bound}
        format_version: {type: integer, description: The number of the newest stored formats that the group may use}
        replay_left: {type: integer}

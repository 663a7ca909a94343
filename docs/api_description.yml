openapi: 3.0.3
info:
  title: Trilith
  version: 0.1.0
  description: |
    A durable, replicated key/value database. docs/api.md says the same for people. Every answer
    carries Trilith-Revision, Trilith-Token, Trilith-Node and Cache-Control: no-store. HEAD is answered
    wherever GET is, /v1/kv alone excepted.
servers:
  - url: http://127.0.0.1:8081
tags:
  - name: values
  - name: lists
  - name: key-value-store
  - name: kvs
  - name: node
  - name: faults

paths:
  /v1/kv/{key}:
    parameters:
      - $ref: '#/components/parameters/Key'
    get:
      tags: [values]
      summary: The value of a key
      parameters:
        - $ref: '#/components/parameters/Consistency'
        - $ref: '#/components/parameters/ConsistencyHeader'
        - $ref: '#/components/parameters/Token'
      responses:
        '200': {$ref: '#/components/responses/Value'}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
    head:
      tags: [values]
      summary: The headers of GET
      parameters:
        - $ref: '#/components/parameters/Consistency'
        - $ref: '#/components/parameters/ConsistencyHeader'
        - $ref: '#/components/parameters/Token'
      responses:
        '200': {$ref: '#/components/responses/ValueHeaders'}
        '400': {description: Bad request}
        '404': {description: It does not exist}
        '414': {description: The key is too long}
        '415': {description: Bad Content-Type or Content-Encoding}
        '429': {$ref: '#/components/responses/RetryHeaders'}
        '503': {$ref: '#/components/responses/RetryHeaders'}
    put:
      tags: [values]
      summary: Sets the value of a key
      parameters:
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Token'
      requestBody:
        content:
          '*/*':
            schema: {type: string, format: binary, maxLength: 1048576}
      responses:
        '200': {$ref: '#/components/responses/Written'}
        '201': {$ref: '#/components/responses/Written'}
        '400': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '412': {$ref: '#/components/responses/ConditionFailed'}
        '413': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
    delete:
      tags: [values]
      summary: Deletes a key
      parameters:
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Token'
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
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '412': {$ref: '#/components/responses/ConditionFailed'}
        '414': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}
    post:
      tags: [values]
      summary: Appends to a value, or adds to an integer
      parameters:
        - name: op
          in: query
          required: true
          schema: {type: string, enum: [append, incr]}
        - name: by
          in: query
          description: With op=incr only
          schema: {type: integer, format: int64, default: 1}
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Token'
      requestBody:
        description: With op=append only
        content:
          '*/*':
            schema: {type: string, format: binary}
      responses:
        '200': {$ref: '#/components/responses/Written'}
        '201': {$ref: '#/components/responses/Written'}
        '400': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '412': {$ref: '#/components/responses/ConditionFailed'}
        '413': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}

  /v1/kv:
    get:
      tags: [values]
      summary: A page of keys in order, or how many there are
      parameters:
        - {name: prefix, in: query, description: Only keys that begin with this, schema: {type: string}}
        - {name: start, in: query, description: First key wanted, schema: {type: string}}
        - {name: end, in: query, description: First key not wanted any more, schema: {type: string}}
        - {name: after, in: query, description: next of the page before, schema: {type: string}}
        - name: limit
          in: query
          schema: {type: integer, minimum: 1, maximum: 1000, default: 100}
        - {name: reverse, in: query, allowEmptyValue: true, schema: {type: boolean}}
        - {name: keys_only, in: query, allowEmptyValue: true, schema: {type: boolean}}
        - {name: count_only, in: query, allowEmptyValue: true, schema: {type: boolean}}
        - {name: content_types, in: query, allowEmptyValue: true, schema: {type: boolean}}
        - name: group
          in: query
          description: Only keys of this tablet; an unsharded cluster has tablet 1 alone
          schema: {type: integer, minimum: 1, maximum: 24}
        - $ref: '#/components/parameters/Consistency'
        - $ref: '#/components/parameters/ConsistencyHeader'
        - $ref: '#/components/parameters/Token'
      responses:
        '200':
          description: |
            All rows of a page are of one moment; in a sharded cluster each of them is linearizable. A page
            may hold fewer rows than the limit, even none; next is null on the last one.
          headers:
            Trilith-Revision: {$ref: '#/components/headers/Revision'}
            Trilith-Token: {$ref: '#/components/headers/Token'}
            Trilith-Node: {$ref: '#/components/headers/Node'}
            Trilith-Applied: {$ref: '#/components/headers/Applied'}
            Trilith-Age-Ms: {$ref: '#/components/headers/AgeMs'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Page'}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}

  /v1/txn:
    post:
      tags: [values]
      summary: Several keys in one step; in a sharded cluster all of them in one tablet
      parameters:
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Token'
      requestBody:
        required: true
        description: At most 1 MiB
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                if:
                  type: array
                  maxItems: 128
                  items: {$ref: '#/components/schemas/Condition'}
                then:
                  type: array
                  maxItems: 128
                  items: {$ref: '#/components/schemas/Operation'}
                else:
                  type: array
                  maxItems: 128
                  items: {$ref: '#/components/schemas/Operation'}
      responses:
        '200':
          description: |
            One of the branches was carried out as a whole. results is null in a repeat whose results were
            too large to be kept, and where the node has no room for large ones.
          headers:
            Trilith-Revision: {$ref: '#/components/headers/Revision'}
            Trilith-Token: {$ref: '#/components/headers/Token'}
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
        '409': {$ref: '#/components/responses/Error'}
        '413': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}

  /keys/{key}:
    parameters:
      - $ref: '#/components/parameters/Key'
    get:
      tags: [lists]
      summary: A list of strings
      parameters:
        - $ref: '#/components/parameters/Consistency'
        - $ref: '#/components/parameters/ConsistencyHeader'
        - $ref: '#/components/parameters/Token'
      responses:
        '200':
          description: The list
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
            Trilith-Applied: {$ref: '#/components/headers/Applied'}
            Trilith-Age-Ms: {$ref: '#/components/headers/AgeMs'}
          content:
            application/json:
              schema:
                type: array
                items: {type: string}
        '400': {description: 'The value is not a list of strings, or the request is wrong; no body'}
        '404': {description: The key does not exist; no body}
        '414': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
    post:
      tags: [lists]
      summary: Sets a list, or appends to it
      parameters:
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
        - $ref: '#/components/parameters/Token'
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
          description: Done
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
            Server-Timing: {$ref: '#/components/headers/ServerTiming'}
            Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
        '400':
          description: The first that holds
          content:
            text/plain:
              schema:
                type: string
                enum:
                  - The request is not valid
                  - The request type is not correct
                  - The request value is not valid
        '409': {$ref: '#/components/responses/Error'}
        '412': {$ref: '#/components/responses/ConditionFailed'}
        '414': {$ref: '#/components/responses/Error'}
        '413': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
        '507': {$ref: '#/components/responses/Error'}

  /key-value-store/{key}:
    parameters:
      - name: key
        in: path
        required: true
        description: Up to 50 characters after percent-decoding, which are UTF-8; a slash only as %2F
        schema: {type: string, minLength: 1, maxLength: 50}
    get:
      tags: [key-value-store]
      summary: The value of a key, and the later one of its time and of the metadata in the body
      description: |
        May have a body, {"causal-metadata":"..."}, which OpenAPI 3.0 has no place for. HEAD gives the headers.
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
        '404': {$ref: '#/components/responses/StoreAbsent'}
        '409': {$ref: '#/components/responses/StoreError'}
        '413': {$ref: '#/components/responses/StoreError'}
        '429': {$ref: '#/components/responses/StoreRetry'}
        '503': {$ref: '#/components/responses/StoreRetry'}
    put:
      tags: [key-value-store]
      summary: Sets the value of a key
      parameters:
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
      requestBody:
        required: true
        description: Content-Type is not looked at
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
        '409': {$ref: '#/components/responses/StoreError'}
        '412': {$ref: '#/components/responses/StoreConditionFailed'}
        '413': {$ref: '#/components/responses/StoreError'}
        '429': {$ref: '#/components/responses/StoreRetry'}
        '503': {$ref: '#/components/responses/StoreRetry'}
        '507': {$ref: '#/components/responses/StoreError'}
    delete:
      tags: [key-value-store]
      summary: Deletes a key
      description: |
        May have a body, {"causal-metadata":"..."}, which OpenAPI 3.0 has no place for.
      parameters:
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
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
        '404': {$ref: '#/components/responses/StoreAbsent'}
        '409': {$ref: '#/components/responses/StoreError'}
        '412': {$ref: '#/components/responses/StoreConditionFailed'}
        '413': {$ref: '#/components/responses/StoreError'}
        '429': {$ref: '#/components/responses/StoreRetry'}
        '503': {$ref: '#/components/responses/StoreRetry'}
        '507': {$ref: '#/components/responses/StoreError'}
  /key-value-store-shard/shard-ids:
    get:
      tags: [key-value-store]
      summary: The shards there are
      responses:
        '200':
          description: Their ids; with --list-format string comma-separated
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
        '503': {$ref: '#/components/responses/StoreRetry'}
  /key-value-store-shard/node-shard-id:
    get:
      tags: [key-value-store]
      summary: The shard that this node belongs to
      responses:
        '200':
          description: Its id; None when it belongs to none
          content:
            application/json:
              schema:
                type: object
                required: [message, shard-id]
                properties:
                  message: {type: string, enum: [Shard ID of the node retrieved successfully]}
                  shard-id: {$ref: '#/components/schemas/ShardId'}
        '503': {$ref: '#/components/responses/StoreRetry'}
  /key-value-store-shard/shard-id-members/{id}:
    parameters:
      - $ref: '#/components/parameters/ShardId'
    get:
      tags: [key-value-store]
      summary: The members of a shard
      responses:
        '200':
          description: Their addresses; with --list-format string comma-separated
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
        '404': {$ref: '#/components/responses/ShardMessage'}
        '503': {$ref: '#/components/responses/StoreRetry'}
  /key-value-store-shard/shard-id-key-count/{id}:
    parameters:
      - $ref: '#/components/parameters/ShardId'
    get:
      tags: [key-value-store]
      summary: How many keys a shard has
      responses:
        '200':
          description: Their number
          content:
            application/json:
              schema:
                type: object
                required: [message, shard-id-key-count]
                properties:
                  message: {type: string, enum: [Key count of shard ID retrieved successfully]}
                  shard-id-key-count: {type: integer, format: int64}
        '404': {$ref: '#/components/responses/ShardMessage'}
        '429': {$ref: '#/components/responses/StoreRetry'}
        '503': {$ref: '#/components/responses/StoreRetry'}
  /key-value-store-shard/add-member/{id}:
    parameters:
      - $ref: '#/components/parameters/ShardId'
    put:
      tags: [key-value-store]
      summary: Moves a member into a shard; answers when its keys are there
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
        '401': {$ref: '#/components/responses/ShardMessage'}
        '404':
          description: The node is in the shard already, no address was sent, or no member has it
          content:
            application/json:
              schema:
                type: object
                required: [message]
                properties:
                  error: {type: string}
                  message: {type: string}
        '413': {$ref: '#/components/responses/StoreError'}
        '503': {$ref: '#/components/responses/ShardRetry'}
  /key-value-store-shard/reshard:
    put:
      tags: [key-value-store]
      summary: Divides the store into so many shards; answers when the keys are there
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
          description: The store cannot be divided, or the request is wrong
          content:
            application/json:
              schema:
                type: object
                required: [message]
                properties:
                  error: {type: string}
                  message: {type: string}
        '413': {$ref: '#/components/responses/StoreError'}
        '429': {$ref: '#/components/responses/StoreRetry'}
        '503': {$ref: '#/components/responses/ShardRetry'}

  /key-value-store-view:
    get:
      tags: [key-value-store]
      summary: The nodes that are up, in the order in which they came
      responses:
        '200':
          description: Their addresses, separated by commas
          content:
            application/json:
              schema:
                type: object
                required: [message, view]
                properties:
                  message: {type: string, enum: [View retrieved successfully]}
                  view: {type: string}
        '503': {$ref: '#/components/responses/StoreRetry'}
    put:
      tags: [key-value-store]
      summary: Adds the node that waits at an address; answers when every node has it in its view
      requestBody:
        required: true
        description: Content-Type is not looked at
        content:
          application/json:
            schema:
              type: object
              properties:
                socket-address: {type: string, description: 'HOST:PORT or HOST:PORT/PEERPORT'}
                SA: {type: string, description: 'The same, when socket-address is absent'}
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
        '404': {$ref: '#/components/responses/StoreError'}
        '409': {$ref: '#/components/responses/StoreError'}
        '413': {$ref: '#/components/responses/StoreError'}
        '429': {$ref: '#/components/responses/StoreRetry'}
        '503': {$ref: '#/components/responses/StoreRetry'}
        '507': {$ref: '#/components/responses/StoreError'}
    delete:
      tags: [key-value-store]
      summary: Removes a node; answers when it is no member any more
      description: |
        Has a body as of PUT, which OpenAPI 3.0 has no place for.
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
        '404': {$ref: '#/components/responses/StoreError'}
        '409': {$ref: '#/components/responses/StoreError'}
        '413': {$ref: '#/components/responses/StoreError'}
        '429': {$ref: '#/components/responses/StoreRetry'}
        '503': {$ref: '#/components/responses/StoreRetry'}
        '507': {$ref: '#/components/responses/StoreError'}

  /kvs:
    get:
      tags: [kvs]
      summary: The value of a key as a text
      description: |
        With every method the fields may stand in the query or in a form body, which OpenAPI 3.0 has no place for
        in GET and DELETE. Fields that a request does not know are passed over.
      parameters:
        - $ref: '#/components/parameters/KvsKey'
        - $ref: '#/components/parameters/CausalPayload'
      responses:
        '200':
          description: It exists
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
        '404': {$ref: '#/components/responses/KvsError'}
        '409': {$ref: '#/components/responses/KvsError'}
        '429': {$ref: '#/components/responses/KvsRetry'}
        '503': {$ref: '#/components/responses/KvsRetry'}
    put:
      tags: [kvs]
      summary: Sets the value of a key
      parameters:
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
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
        '409': {$ref: '#/components/responses/KvsError'}
        '412': {$ref: '#/components/responses/KvsConditionFailed'}
        '429': {$ref: '#/components/responses/KvsRetry'}
        '503': {$ref: '#/components/responses/KvsRetry'}
        '507': {$ref: '#/components/responses/KvsError'}
    delete:
      tags: [kvs]
      summary: Deletes a key
      parameters:
        - $ref: '#/components/parameters/KvsKey'
        - $ref: '#/components/parameters/CausalPayload'
        - $ref: '#/components/parameters/IfMatch'
        - $ref: '#/components/parameters/IfNoneMatch'
        - $ref: '#/components/parameters/IdempotencyKey'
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
        '404': {$ref: '#/components/responses/KvsError'}
        '409': {$ref: '#/components/responses/KvsError'}
        '412': {$ref: '#/components/responses/KvsConditionFailed'}
        '429': {$ref: '#/components/responses/KvsRetry'}
        '503': {$ref: '#/components/responses/KvsRetry'}
        '507': {$ref: '#/components/responses/KvsError'}

  /kvs/get_partition_id:
    get:
      tags: [kvs]
      summary: The partition that this node belongs to
      responses:
        '200':
          description: Partitions are counted from 0
          content:
            application/json:
              schema:
                type: object
                required: [msg, partition_id]
                properties:
                  msg: {type: string, enum: [success]}
                  partition_id: {type: integer, minimum: 0}
        '404': {$ref: '#/components/responses/KvsError'}
        '503': {$ref: '#/components/responses/KvsRetry'}

  /kvs/get_all_partition_ids:
    get:
      tags: [kvs]
      summary: The partitions there are
      responses:
        '200':
          description: In rising order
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
        '503': {$ref: '#/components/responses/KvsRetry'}

  /kvs/get_partition_members:
    get:
      tags: [kvs]
      summary: The nodes of a partition
      parameters:
        - name: partition_id
          in: query
          required: true
          schema: {type: integer, minimum: 0}
      responses:
        '200':
          description: Their addresses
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
        '404': {$ref: '#/components/responses/KvsError'}
        '503': {$ref: '#/components/responses/KvsRetry'}

  /kvs/get_number_of_keys:
    get:
      tags: [kvs]
      summary: How many keys this node's partition has
      responses:
        '200':
          description: All of them are counted
          content:
            application/json:
              schema:
                type: object
                required: [count]
                properties:
                  count: {type: integer, format: int64}
        '429': {$ref: '#/components/responses/KvsRetry'}
        '503': {$ref: '#/components/responses/KvsRetry'}

  /kvs/view_update:
    put:
      tags: [kvs]
      summary: Adds a node or removes one, and answers when that is done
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
          description: partition_id is that of a node that was added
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
        '404': {$ref: '#/components/responses/KvsError'}
        '409': {$ref: '#/components/responses/KvsError'}
        '429': {$ref: '#/components/responses/KvsRetry'}
        '503': {$ref: '#/components/responses/KvsRetry'}
        '507': {$ref: '#/components/responses/KvsError'}

  /livez:
    get:
      tags: [node]
      summary: Whether the process serves; never depends on a quorum
      responses:
        '200': {$ref: '#/components/responses/Text'}
  /readyz:
    get:
      tags: [node]
      summary: Whether the node can serve requests and counts for the quorum of its groups
      parameters:
        - name: verbose
          in: query
          allowEmptyValue: true
          description: JSON instead of a sentence
          schema: {type: string}
      responses:
        '200': {$ref: '#/components/responses/Readiness'}
        '503': {$ref: '#/components/responses/Readiness'}
  /metrics:
    get:
      tags: [node]
      summary: Prometheus text
      responses:
        '200': {$ref: '#/components/responses/Text'}
  /v1/status:
    get:
      tags: [node]
      summary: This node, group by group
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
                  warning: {type: string, description: The addresses of --view that are not members}
                  waits_for: {type: string}
                  without_leader:
                    type: array
                    description: Groups whose leader this node reaches neither directly nor through a relay
                    items: {type: integer}
                  store_id: {type: string}
                  cluster_id: {type: string}
                  shard: {$ref: '#/components/schemas/ShardOfNode'}
                  uptime_s: {type: integer}
                  replayed: {type: integer}
                  age_ms: {type: integer}
                  queues: {$ref: '#/components/schemas/Queues'}
                  disk:
                    type: object
                    properties:
                      log_commit: {$ref: '#/components/schemas/Latency'}
                      log_commit_during_flush: {$ref: '#/components/schemas/Latency'}
                      flush: {$ref: '#/components/schemas/Latency'}
                      log_commit_age_ms: {type: integer}
                      log_commit_slow: {type: boolean}
                      log_commits_slow: {type: integer}
                      members:
                        type: array
                        items:
                          type: object
                          properties:
                            address: {type: string, nullable: true}
                            log_commit_age_ms: {type: integer}
                      log_used_bytes: {type: integer, format: int64}
                      log_limit_bytes: {type: integer, format: int64}
                      map_limit_bytes: {type: integer, format: int64}
                      free_bytes: {type: integer, format: int64}
                      room: {$ref: '#/components/schemas/Room'}
                  faults:
                    type: object
                    description: With --enable-fault-injection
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
  /v1/log:
    get:
      tags: [node]
      summary: Entries of this node's durable log, as blocks of a hash chain
      parameters:
        - {name: group, in: query, schema: {type: integer, minimum: 0, default: 1}}
        - name: from
          in: query
          description: The first entry wanted; the newest ones without it
          schema: {type: integer, format: int64, minimum: 1}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 100}}
      responses:
        '200':
          description: Blocks
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Log'}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        '410': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '500': {$ref: '#/components/responses/Error'}
        '503': {$ref: '#/components/responses/Retry'}
  /v1/log/verify:
    get:
      tags: [node]
      summary: Reads the whole kept log back from the disk and checks the chain
      parameters:
        - {name: group, in: query, schema: {type: integer, minimum: 0, default: 1}}
      responses:
        '200':
          description: What the check found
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
                  hash: {type: string}
                  ok: {type: boolean}
                  broken_at: {type: integer, format: int64}
                  file: {type: string}
                  reason: {type: string}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
  /v1/cluster:
    get:
      tags: [node]
      summary: Members and groups as this node knows them
      responses:
        '200':
          description: Cluster
          content:
            application/json:
              schema:
                type: object
                properties:
                  cluster_id: {type: string}
                  answered_by: {type: string}
                  placement_epoch: {type: integer}
                  placement_applied: {type: boolean, description: By every member that is up}
                  mode:
                    type: string
                    enum: [unsharded, shards, replicas, null]
                    nullable: true
                    description: How the cluster was formed; null before there is one
                  removed: {type: integer, description: Removed stores that are remembered}
                  members:
                    type: array
                    items:
                      type: object
                      properties:
                        address: {type: string}
                        peer_address: {type: string}
                        store_id: {type: string}
                        role: {type: string, enum: [learner, voter, leaving]}
                        shard: {$ref: '#/components/schemas/ShardOfNode'}
                        live: {type: boolean}
                        room: {$ref: '#/components/schemas/Room'}
                        free_bytes: {type: integer, format: int64, nullable: true}
                        map_free_bytes: {type: integer, format: int64, nullable: true}
                  shards:
                    type: array
                    description: All of them, whichever node is asked; an unsharded cluster is shard 1
                    items:
                      type: object
                      properties:
                        id: {type: integer}
                        members: {type: array, items: {type: string, nullable: true}}
                        guests:
                          type: array
                          description: Nodes that are no members of the shard and have replicas of its tablets
                          items: {type: string, nullable: true}
                        leaders:
                          type: array
                          items:
                            type: object
                            properties:
                              address: {type: string, nullable: true}
                              tablets: {type: integer, description: How many of them it leads}
                        tablets: {type: array, items: {type: integer}}
                        without_leader:
                          type: array
                          description: Tablets for which no leader that hears a quorum is known
                          items: {type: integer}
                        without_quorum:
                          type: array
                          description: Of these, those of which too few replicas are connected
                          items: {type: integer}
                        keys: {type: integer, format: int64, nullable: true}
                        bytes: {type: integer, format: int64, nullable: true, description: Of one copy of the tables}
                        can_lose: {type: integer}
                        replicas_to_fill:
                          type: integer
                          description: Replicas on members that are up, that are to vote and do not yet
                        bytes_to_fill: {type: integer, format: int64, description: Of the tables of these}
                        settled: {type: boolean, description: Whether each tablet has the replicas that it is to have}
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
                        voters: {type: array, items: {type: string, nullable: true}}
                        learners: {type: array, items: {type: string, nullable: true}}
                        outgoing: {type: array, items: {type: string, nullable: true}}
                        digests: {type: string, enum: [agree, differ, diverged]}
                        differs_at: {type: integer, description: Unless digests agree}
                        differing:
                          type: array
                          description: Members whose state is not this node's; unless digests agree
                          items: {type: string, nullable: true}
                        peers:
                          type: array
                          description: On the group's leader
                          items:
                            type: object
                            properties:
                              address: {type: string, nullable: true}
                              match: {type: integer}
                              next: {type: integer}
                              state: {type: string, enum: [probe, replicate, needs_snapshot]}
                              active: {type: boolean}
                        room:
                          type: string
                          enum: [ok, disk_full, map_full]
                          description: On the group's leader; the error with which it refuses new data
                        can_lose: {type: integer}
                  can_lose:
                    type: integer
                    nullable: true
                    description: Voters that may still fail; negative when so many are missing; null before there is a cluster
  /v1/cluster/leader:
    post:
      tags: [node]
      summary: Hands leadership of a group over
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
                address: {type: string, description: 'HOST:PORT of the voter; without it the best there is'}
      responses:
        '200':
          description: Another leads, or the same already, or a dry run
          content:
            application/json:
              schema:
                type: object
                properties:
                  group: {type: integer}
                  dry_run: {type: boolean}
                  changed: {type: boolean}
                  from: {type: string, nullable: true}
                  leader: {type: string, nullable: true}
                  refused: {type: string, nullable: true}
                  reason: {type: string, nullable: true}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Unknown'}
  /v1/cluster/members:
    post:
      tags: [node]
      summary: Adds the node that waits at an address
      parameters:
        - $ref: '#/components/parameters/DryRun'
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [address]
              additionalProperties: false
              properties:
                address: {type: string, description: 'HOST:PORT or HOST:PORT/PEERPORT'}
      responses:
        '200': {$ref: '#/components/responses/MemberChange'}
        '202': {$ref: '#/components/responses/MemberChange'}
        '400': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/cluster/members/{address}:
    parameters:
      - name: address
        in: path
        required: true
        schema: {type: string}
    delete:
      tags: [node]
      summary: Removes a node; its data directory is refused for ever
      parameters:
        - $ref: '#/components/parameters/DryRun'
      responses:
        '200': {$ref: '#/components/responses/MemberChange'}
        '202': {$ref: '#/components/responses/MemberChange'}
        '400': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
        '507': {$ref: '#/components/responses/Error'}
  /v1/cluster/reshard:
    post:
      tags: [node]
      summary: Divides the nodes that are up, and the keys, into so many shards
      parameters:
        - $ref: '#/components/parameters/DryRun'
        - name: wait
          in: query
          description: '1: the answer comes when it is done, or after 60 s with 202, and it goes on'
          schema: {type: integer, enum: [0, 1], default: 0}
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [shards]
              additionalProperties: false
              properties:
                shards: {type: integer, minimum: 1, maximum: 24}
      responses:
        '200': {$ref: '#/components/responses/MemberChange'}
        '202': {$ref: '#/components/responses/MemberChange'}
        '400': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '503': {$ref: '#/components/responses/Retry'}
        '504': {$ref: '#/components/responses/Error'}
  /v1/faults/fail-link:
    post:
      tags: [faults]
      summary: Drops all traffic of peers with a node, in both directions
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [to]
              additionalProperties: false
              properties:
                to: {description: 'HOST:PORT of another node, its peer address, or the port of either', oneOf: [{type: string}, {type: integer}]}
      responses:
        '200': {$ref: '#/components/responses/Text'}
        '400': {$ref: '#/components/responses/Error'}
        '403': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
  /v1/faults/fix-link:
    post:
      tags: [faults]
      summary: Lets traffic with that node pass again
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [to]
              additionalProperties: false
              properties:
                to: {description: 'HOST:PORT of another node, its peer address, or the port of either', oneOf: [{type: string}, {type: integer}]}
      responses:
        '200': {$ref: '#/components/responses/Text'}
        '400': {$ref: '#/components/responses/Error'}
        '403': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        '409': {$ref: '#/components/responses/Error'}
  /v1/faults/pause:
    post:
      tags: [faults]
      summary: The event loop sleeps so long, once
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
        '403': {$ref: '#/components/responses/Error'}
  /v1/faults/slow-disk:
    post:
      tags: [faults]
      summary: Every log flush takes so much longer; 0 ends it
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
        '403': {$ref: '#/components/responses/Error'}
  /v1/faults/full-disk:
    post:
      tags: [faults]
      summary: The file system counts as full, or no longer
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
        '403': {$ref: '#/components/responses/Error'}
  /v1/faults/fail-process:
    post:
      tags: [faults]
      summary: The process dies at once, as by SIGKILL; no answer comes
      responses:
        '400': {$ref: '#/components/responses/Error'}
        '403': {$ref: '#/components/responses/Error'}
  /v1/debug/{name}:
    get:
      tags: [faults]
      summary: The node from inside, without a quorum
      description: bc takes the parameters of /v1/log, kv those of /v1/kv
      parameters:
        - name: name
          in: path
          required: true
          schema:
            type: string
            enum: [blockchain, bc, kvstore, kv, depth, requestQueue, rq, serverList, sl, brokenLinks, bl]
      responses:
        '200':
          description: What was asked for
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
        '403': {$ref: '#/components/responses/Error'}
        '404': {$ref: '#/components/responses/Error'}
        '410': {$ref: '#/components/responses/Error'}
        '414': {$ref: '#/components/responses/Error'}
        '415': {$ref: '#/components/responses/Error'}
        '429': {$ref: '#/components/responses/Retry'}
        '500': {$ref: '#/components/responses/Error'}
        '503': {$ref: '#/components/responses/Retry'}
  /admin/status:
    get:
      tags: [node]
      summary: The data group as this node sees it, flat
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
                  self: {type: string}
                  state: {type: integer, enum: [0, 1, 2]}
                  leader: {type: string, nullable: true}
                  has_quorum: {type: boolean}
                  partner_nodes_count: {type: integer}
                  log_len: {type: integer}
                  last_applied: {type: integer}
                  commit_idx: {type: integer}
                  leader_commit_idx: {type: integer}
                  raft_term: {type: integer}
                  next_node_idx_count: {type: integer}
                  match_idx_count: {type: integer}
                  uptime: {type: integer}
                  self_code_version: {type: integer}
                  enabled_code_version: {type: integer}
                  readonly_nodes_count: {type: integer}
                  group: {type: integer, description: In a sharded cluster; what all this is said of}
                  shard: {$ref: '#/components/schemas/ShardOfNode'}
                additionalProperties:
                  type: integer
                  description: |
                    partner_node_status_server_<address>, and on the leader
                    next_node_idx_server_<address> and match_idx_server_<address>
  /:
    get:
      tags: [node]
      summary: Where to look first
      responses:
        '200': {$ref: '#/components/responses/Text'}
        '302': {$ref: '#/components/responses/ToDashboard'}
  /ui:
    get:
      tags: [node]
      summary: Leads to the dashboard
      responses:
        '302': {$ref: '#/components/responses/ToDashboard'}
  /ui/:
    get:
      tags: [node]
      summary: The dashboard, a page for browsers
      responses:
        '200': {$ref: '#/components/responses/DashboardFile'}
  /ui/{file}:
    get:
      tags: [node]
      summary: What the dashboard's page consists of
      parameters:
        - {name: file, in: path, required: true, schema: {type: string, enum: [style.css, app.js, icon.svg]}}
      responses:
        '200': {$ref: '#/components/responses/DashboardFile'}
        '404': {$ref: '#/components/responses/Error'}

components:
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
      description: Of an earlier answer; dots are ignored
      allowEmptyValue: true
      schema: {type: string, pattern: '^[0-9.]*$'}
    DryRun:
      name: dry_run
      in: query
      description: Says what would happen and changes nothing
      schema: {type: string, enum: ['0', '1']}
    Key:
      name: key
      in: path
      required: true
      description: |
        1 to 480 bytes after percent-decoding; the rest of the path, slashes included, not
        normalised
      schema: {type: string, minLength: 1}
    Consistency:
      name: consistency
      in: query
      schema: {type: string, enum: [linearizable, causal, local], default: linearizable}
    ConsistencyHeader:
      name: Trilith-Consistency
      in: header
      description: Instead of the query parameter
      schema: {type: string, enum: [linearizable, causal, local]}
    Token:
      name: Trilith-Token
      in: header
      description: Of an earlier answer
      schema: {type: string, pattern: '^[0-9]+$'}
    IfMatch:
      name: If-Match
      in: header
      description: '"<revision>" in double quotes, also as a proxy changes it (W/"7", "7-gzip"), or *'
      schema: {type: string, pattern: '^((W/)?"[0-9]+(-[a-z]+)?"|\*)$'}
    IfNoneMatch:
      name: If-None-Match
      in: header
      schema: {type: string, enum: ['*']}
    IdempotencyKey:
      name: Idempotency-Key
      in: header
      schema: {type: string, minLength: 1, maxLength: 64}
  headers:
    Revision: {description: Revision of the data, schema: {type: integer, format: int64}}
    Token: {description: For causal reads, schema: {type: string}}
    Node: {description: Address of the node that answered, schema: {type: string}}
    ETag: {description: '"<revision>" of the key', schema: {type: string}}
    ServerTiming:
      description: 'Of writes: queue, replicate and apply in milliseconds'
      schema: {type: string}
    Replayed: {description: The recorded outcome of an earlier request, schema: {type: string}}
    Outcome:
      description: Whether the request may have been executed
      schema: {type: string, enum: [not_executed, unknown]}
    RetryAfter: {description: Seconds, required: true, schema: {type: integer}}
    Applied: {description: Log index of a local read, schema: {type: integer, format: int64}}
    AgeMs: {description: Age of a local read, schema: {type: integer, format: int64}}
    Age:
      description: 'With --tentative-writes, of a read without a quorum: seconds since the node was up to date'
      schema: {type: integer, format: int64}
    Durability:
      description: 'With --tentative-writes: it is on this node alone until the node has a quorum'
      schema: {type: string, enum: [tentative]}
  responses:
    ShardRetry:
      description: No quorum, or the change is still under way and goes on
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
      description: 200 it is so already, or a dry run; 202 the placement is changed and the groups follow
      content:
        application/json:
          schema:
            type: object
            properties:
              address: {type: string, description: Not of reshard}
              shards: {type: integer, description: Of reshard}
              dry_run: {type: boolean}
              changed: {type: boolean}
              epoch: {type: integer}
              can_lose_before: {type: integer}
              can_lose_after: {type: integer}
              bytes_to_move: {type: integer}
              refused: {type: string, nullable: true}
              reason: {type: string, nullable: true}
    Value:
      description: The value, with the Content-Type it was stored with
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Trilith-Revision: {$ref: '#/components/headers/Revision'}
        Trilith-Token: {$ref: '#/components/headers/Token'}
        Trilith-Node: {$ref: '#/components/headers/Node'}
        Trilith-Applied: {$ref: '#/components/headers/Applied'}
        Trilith-Age-Ms: {$ref: '#/components/headers/AgeMs'}
      content:
        '*/*':
          schema: {type: string, format: binary}
    ValueHeaders:
      description: It exists; headers as of GET
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Trilith-Revision: {$ref: '#/components/headers/Revision'}
        Trilith-Token: {$ref: '#/components/headers/Token'}
        Trilith-Node: {$ref: '#/components/headers/Node'}
        Trilith-Applied: {$ref: '#/components/headers/Applied'}
        Trilith-Age-Ms: {$ref: '#/components/headers/AgeMs'}
    RetryHeaders:
      description: Not done; worth trying again
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
    Written:
      description: Written; 201 when the key was created (never of op=incr)
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
        Trilith-Revision: {$ref: '#/components/headers/Revision'}
        Trilith-Token: {$ref: '#/components/headers/Token'}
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
              version: {type: integer, format: int64}
              replaced: {type: boolean, description: Not of op=incr}
              length: {type: integer, description: Of op=append}
              value: {type: integer, format: int64, description: Of op=incr}
    Error:
      description: Not done
      headers:
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Error'}
    ConditionFailed:
      description: The condition does not hold; ETag and body have the present revision
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Error'}
    Retry:
      description: Not done; worth trying again
      headers:
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Error'}
    Unknown:
      description: It may have been done, or still be
      headers:
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Error'}
    StoreWritten:
      description: Written; 201 when the key was created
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
      description: Not done; error says why
      headers:
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Outcome: {$ref: '#/components/headers/Outcome'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/StoreError'}
    StoreConditionFailed:
      description: The condition does not hold; ETag has the present revision, if the key exists
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Outcome: {$ref: '#/components/headers/Outcome'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/StoreError'}
    StoreRetry:
      description: Worth trying again; Trilith-Outcome says whether it may have been done
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Outcome: {$ref: '#/components/headers/Outcome'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/StoreError'}
    ShardMessage:
      description: What was done, or why nothing was
      content:
        application/json:
          schema:
            type: object
            required: [message]
            properties:
              message: {type: string}
    KvsWritten:
      description: Written; 201 when the key was created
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
      description: Not done; error says why
      headers:
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Replayed: {$ref: '#/components/headers/Replayed'}
        Trilith-Outcome: {$ref: '#/components/headers/Outcome'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KvsError'}
    KvsConditionFailed:
      description: The condition does not hold; ETag has the present revision, if the key exists
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Outcome: {$ref: '#/components/headers/Outcome'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KvsError'}
    KvsRetry:
      description: Worth trying again; Trilith-Outcome says whether it may have been done
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
        Server-Timing: {$ref: '#/components/headers/ServerTiming'}
        Trilith-Outcome: {$ref: '#/components/headers/Outcome'}
      content:
        application/json:
          schema: {$ref: '#/components/schemas/KvsError'}
    Readiness:
      description: A sentence, or JSON with verbose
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
              without_leader: {type: array, items: {type: integer}, description: Groups without a known leader with a quorum}
              catching_up: {type: array, items: {type: integer}, description: Groups whose replica on this node is missing or lags}
              not_voting: {type: array, items: {type: integer}, description: Groups whose replica on this node does not vote yet}
              group: {type: integer, description: 'The group that is not ready, or the data group'}
              leader: {type: string, nullable: true}
              has_quorum: {type: boolean}
              applied: {type: integer}
              commit: {type: integer}
              leader_commit: {type: integer}
              replay_left: {type: integer}
              digests: {type: string, enum: [agree, differ, diverged]}
              room: {$ref: '#/components/schemas/Room'}
              warning: {type: string, nullable: true, description: A lack of free space or a --view that differs from the members}
              can_lose: {type: integer, description: Unless there is no cluster yet}
    ToDashboard:
      description: The dashboard's address, for requests that accept text/html
      headers:
        Location: {required: true, schema: {type: string, enum: [ui/]}}
    DashboardFile:
      description: One file of the dashboard
      headers:
        Content-Security-Policy:
          description: The page may use nothing but these files and the API of the same node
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
    Room:
      type: string
      enum: [ok, disk_full, map_full]
      description: Whether it takes new data as a leader, or the code of its refusal; ok also when it is not known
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
    Log:
      type: object
      required: [group, first, last, commit, blocks, next]
      properties:
        group: {type: integer}
        first: {type: integer, format: int64}
        last: {type: integer, format: int64}
        commit: {type: integer, format: int64}
        blocks:
          type: array
          items: {$ref: '#/components/schemas/Block'}
        next: {type: integer, format: int64, nullable: true}
    Queues:
      type: object
      description: What waits at this node, and how much may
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
        tentative: {type: integer, format: int64, description: Entries after it}
    RequestQueue:
      type: object
      required: [queues]
      properties:
        queues: {$ref: '#/components/schemas/Queues'}
        writes:
          type: array
          description: At most 100; absent before there is a cluster
          items:
            type: object
            required: [state, age_ms, of_peer]
            properties:
              state: {type: string}
              age_ms: {type: integer}
              of_peer: {type: boolean, description: Whether another node has sent it}
              index: {type: integer, format: int64, description: Of one that is in the log}
              leader: {type: string, nullable: true, description: Of one that was sent to it}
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
              role: {type: string, enum: [learner, voter, leaving]}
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
        hash: {type: string}
        previous_hash: {type: string}
        status: {type: string, enum: [decided, tentative]}
    LogOperation:
      type: object
      nullable: true
      description: What the entry does; null of a noop
      required: [op]
      properties:
        op:
          type: string
          enum: [put, delete, append, list_append, incr, txn, genesis, configuration]
        key: {type: string}
        key_encoding: {type: string, enum: [base64]}
        if_match:
          description: A revision, or *
          oneOf:
            - {type: integer, format: int64}
            - {type: string, enum: ['*']}
        if_none_match: {type: string, enum: ['*']}
        by: {type: integer, format: int64, description: Of incr}
        value_bytes: {type: integer}
        content_type: {type: string}
        value: {type: string, description: Unless it has more than 256 bytes}
        encoding: {type: string, enum: [base64]}
        idempotency_key_hash: {type: string}
        if:
          type: array
          description: Conditions of a transaction
          items:
            type: object
            required: [key]
            properties:
              key: {type: string}
              key_encoding: {type: string, enum: [base64]}
              revision: {type: integer, format: int64}
              version: {type: integer, format: int64}
              exists: {type: boolean}
              value_bytes: {type: integer}
              value: {type: string}
              encoding: {type: string, enum: [base64]}
        then: {type: array, items: {$ref: '#/components/schemas/LogTxnOperation'}}
        else: {type: array, items: {$ref: '#/components/schemas/LogTxnOperation'}}
        cluster_id: {type: string, description: Of genesis}
        members: {type: array, description: Of genesis, items: {type: string}}
        epoch: {type: integer, format: int64, description: Of a configuration}
        voters: {type: array, description: 'Of a configuration: store ids', items: {type: string}}
        learners: {type: array, description: Of a configuration, items: {type: string}}
        outgoing: {type: array, description: Of a configuration, items: {type: string}}
    LogTxnOperation:
      type: object
      required: [op, key]
      properties:
        op: {type: string, enum: [put, get, delete, append, incr]}
        key: {type: string}
        key_encoding: {type: string, enum: [base64]}
        by: {type: integer, format: int64}
        value_bytes: {type: integer}
        content_type: {type: string}
        value: {type: string}
        encoding: {type: string, enum: [base64]}
    Item:
      type: object
      required: [key, revision, version]
      properties:
        key: {type: string}
        key_encoding: {type: string, enum: [base64], description: Of a key that is not UTF-8}
        value: {type: string, description: Not with keys_only}
        encoding: {type: string, enum: [utf-8, base64]}
        content_type: {type: string, description: With content_types; of a value that has one}
        revision: {type: integer, format: int64}
        version: {type: integer, format: int64}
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
      description: value for put and append, content_type for these only, by for incr only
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
    OperationResult:
      type: object
      required: [op, key]
      properties:
        op: {type: string, enum: [put, get, delete, append, incr]}
        key: {type: string}
        key_encoding: {type: string, enum: [base64]}
        exists: {type: boolean, description: get}
        deleted: {type: boolean, description: delete}
        value:
          description: get, the value; incr, the new number
          oneOf:
            - {type: string}
            - {type: integer, format: int64}
        encoding: {type: string, enum: [utf-8, base64], description: get}
        content_type: {type: string, description: get}
        length: {type: integer, description: append}
        revision: {type: integer, format: int64}
        version: {type: integer, format: int64}
        replaced: {type: boolean, description: 'put, append, incr'}
    LogTime:
      type: string
      pattern: '^[0-9]+$'
      description: Log time in microseconds
    CausalMetadata:
      anyOf:
        - {type: string, nullable: true, pattern: '^[0-9]*$'}
        - {type: integer, minimum: 0}
      description: Of an earlier answer; none is as good as an empty one
    ShardId:
      description: A number; with --list-format string a string
      oneOf:
        - {type: integer, minimum: 1}
        - {type: string}
    StoreError:
      type: object
      required: [error, message]
      properties:
        error: {type: string}
        message: {type: string, description: 'Error in GET, or whatever the method is'}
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
            revision: {type: integer, format: int64, description: Of code condition_failed}
            first: {type: integer, format: int64, description: Of code compacted}
            index: {type: integer, format: int64, description: Of code log_damaged}
            branch: {type: string, enum: [then, else], description: Of a transaction that failed as a whole}
            operation: {type: integer, description: Position in the branch of what made it fail}
    ShardOfNode: {type: integer, nullable: true, description: Null when it belongs to none}
    Stage: {type: string, enum: [birth, replay, running, draining]}
    Latency:
      type: object
      properties:
        count: {type: integer, format: int64}
        p50_us: {type: integer}
        p99_us: {type: integer}
        max_us: {type: integer}
    Tentative:
      type: object
      description: Writes that the node has taken without a quorum
      properties:
        writes: {type: integer, description: Those that it keeps until it can send them}
        bytes: {type: integer, format: int64}
        committed: {type: integer, format: int64, description: Since its start}
        dropped: {type: integer, format: int64, description: Likewise}
    Transfer:
      type: object
      description: A snapshot that is being sent or received
      properties:
        group: {type: integer}
        to: {type: string, nullable: true, description: Of one that is sent}
        from: {type: string, nullable: true, description: Of one that is received}
        stage: {type: string}
        index: {type: integer, format: int64}
        rows: {type: integer, format: int64}
        bytes_done: {type: integer, format: int64}
        bytes: {type: integer, format: int64}
        bytes_per_s: {type: integer, format: int64, description: Of one that is sent}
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
        rows: {type: integer}
        chain_hash: {type: string}
        rows_digest: {type: string}
        records_digest: {type: string}
        digests: {type: string, enum: [agree, differ, diverged]}
        differs_at: {type: integer, description: Unless digests agree}
        differing:
          type: array
          description: Members whose state is not this node's; unless digests agree
          items: {type: string, nullable: true}
        idempotency_records: {type: integer}
        generation_bytes: {type: integer}
        generation_keys: {type: integer}
        generations_frozen: {type: integer}
        map_used_bytes: {type: integer, format: int64}
        replay_left: {type: integer}

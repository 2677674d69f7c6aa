- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: images.registry.shoal.io
  spec:
    group: registry.shoal.io
    scope: Namespaced
    names: {kind: Image, listKind: ImageList, plural: images, singular: image}
    versions:
    - name: v1
      served: true
      storage: true
      selectableFields: [{jsonPath: .spec.repository}]
      additionalPrinterColumns:
      - {name: Repository, type: string, jsonPath: .spec.repository}
      - {name: Digest, type: string, jsonPath: .spec.digest}
      - {name: Platforms, type: string, jsonPath: .spec.platforms}
      - {name: Pushed, type: date, jsonPath: .spec.pushed}
      schema:
        openAPIV3Schema:
          description: Image is a manifest or an index in the cluster's registry. The registry writes it; deleting it deletes the image.
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [repository, digest, size, mediaType, pushed]
              properties:
                repository: {type: string, description: The name of the repository within the namespace.}
                digest: &digest {type: string, pattern: "^sha256:[0-9a-f]{64}$"}
                size: &size {type: integer, format: int64, minimum: 0, description: The size in bytes.}
                mediaType: {type: string}
                blobs:
                  description: The configuration and the layers.
                  type: array
                  items: &blob
                    type: object
                    required: [digest, size]
                    properties: {digest: *digest, size: *size}
                manifests: {type: array, items: *blob, description: The children of an index.}
                platforms: {type: array, items: {type: string}, description: "The platforms that the image runs on, such as linux/amd64."}
                subject: {type: string, description: The digest of the manifest that a signature or another referrer is about.}
                artifactType: {type: string, description: The type of a referrer.}
                annotations:
                  description: The annotations of a referrer.
                  type: object
                  additionalProperties: {type: string}
                  x-kubernetes-map-type: atomic
                pushed: &pushed {type: string, format: date-time, description: The time of the last push.}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: imagetags.registry.shoal.io
  spec:
    group: registry.shoal.io
    scope: Namespaced
    names: {kind: ImageTag, listKind: ImageTagList, plural: imagetags, singular: imagetag}
    versions:
    - name: v1
      served: true
      storage: true
      selectableFields: [{jsonPath: .spec.repository}, {jsonPath: .spec.tag}]
      additionalPrinterColumns:
      - {name: Repository, type: string, jsonPath: .spec.repository}
      - {name: Tag, type: string, jsonPath: .spec.tag}
      - {name: Digest, type: string, jsonPath: .spec.digest}
      - {name: Pushed, type: date, jsonPath: .spec.pushed}
      schema:
        openAPIV3Schema:
          description: ImageTag is a tag in the cluster's registry. The registry writes it; deleting it deletes the tag.
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [repository, tag, digest, pushed]
              properties:
                repository: {type: string, description: The name of the repository within the namespace.}
                tag: {type: string}
                digest: *digest
                pushed: *pushed

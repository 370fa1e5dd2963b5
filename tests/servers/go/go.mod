module pubsub

go 1.27.0

require (
	cloud.google.com/go/iam v1.16.0
	cloud.google.com/go/pubsub/v2 v2.10.0
	google.golang.org/grpc v1.86.0
	google.golang.org/protobuf v1.36.12
)

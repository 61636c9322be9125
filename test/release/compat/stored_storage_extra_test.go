//go:build compat

package compat

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

const leasesPath = "/apis/coordination.k8s.io/v1/namespaces/shop/leases"

// kubernetesStorage has a line of JSON for each Lease, without the fields that the server sets.
type kubernetesStorage struct{ *catalog.Kubernetes }

func (s kubernetesStorage) dump(t *testing.T) (lines []string) {
	reply, err := s.Do(bounded(t), http.MethodGet, leasesPath, "")
	must(t, err)
	var leases struct {
		Items []struct {
			Metadata struct {
				Name        string            `json:"name"`
				Labels      map[string]string `json:"labels"`
				Annotations map[string]string `json:"annotations"`
			} `json:"metadata"`
			Spec json.RawMessage `json:"spec"`
		}
	}
	must(t, json.Unmarshal([]byte(reply), &leases))
	for _, lease := range leases.Items {
		line, err := json.Marshal(lease)
		must(t, err)
		lines = append(lines, string(line))
	}
	return lines
}

func (s kubernetesStorage) load(t *testing.T, lines []string) {
	for _, line := range lines {
		_, err := s.Do(bounded(t), http.MethodPost, leasesPath, line)
		must(t, err)
	}
}

// s3Storage has a line for each object: its key, its body, and its metadata as JSON.
type s3Storage struct{ *s3.Client }

var bucket = aws.String(testserver.S3Bucket)

func newS3Storage(server *catalog.S3) s3Storage {
	return s3Storage{s3.New(s3.Options{
		BaseEndpoint: aws.String(server.Endpoint()), UsePathStyle: true, Region: "us-east-1",
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: testserver.S3AdminKey, SecretAccessKey: testserver.S3AdminSecret}, nil
		}),
	})}
}

func (s s3Storage) dump(t *testing.T) (lines []string) {
	ctx := bounded(t)
	list, err := s.ListObjectsV2(ctx, &s3.ListObjectsV2Input{Bucket: bucket, Prefix: aws.String("locks/")})
	must(t, err)
	for _, entry := range list.Contents {
		object, err := s.GetObject(ctx, &s3.GetObjectInput{Bucket: bucket, Key: entry.Key})
		must(t, err)
		body, err := io.ReadAll(object.Body)
		must(t, err)
		must(t, object.Body.Close())
		metadata, err := json.Marshal(object.Metadata)
		must(t, err)
		lines = append(lines, joinWords(*entry.Key, string(body), string(metadata)))
	}
	return lines
}

func (s s3Storage) load(t *testing.T, lines []string) {
	for _, line := range lines {
		words := splitWords(t, line)
		object := &s3.PutObjectInput{Bucket: bucket, Key: &words[0], Body: strings.NewReader(words[1])}
		must(t, json.Unmarshal([]byte(words[2]), &object.Metadata))
		_, err := s.PutObject(bounded(t), object)
		must(t, err)
	}
}

// mongoStorage has a line for each index and document: a command in canonical extended JSON.
type mongoStorage struct{ *mongo.Database }

func mongoDatabase(t *testing.T, d *catalog.Deployment) *mongo.Database {
	client, err := mongo.Connect(options.Client().ApplyURI(d.URL))
	must(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), commandTimeout)
		defer cancel()
		client.Disconnect(ctx)
	})
	return client.Database(testserver.MongoDatabase)
}

func (s mongoStorage) dump(t *testing.T) (lines []string) {
	ctx := bounded(t)
	add := func(verb, collection, field string, cursor *mongo.Cursor) {
		var all []bson.D
		must(t, cursor.All(ctx, &all))
		for _, document := range all {
			line, err := bson.MarshalExtJSON(bson.D{{Key: verb, Value: collection}, {Key: field, Value: bson.A{document}}}, true, false)
			must(t, err)
			lines = append(lines, string(line))
		}
	}
	names, err := s.ListCollectionNames(ctx, bson.D{})
	must(t, err)
	for _, name := range names {
		indexes, err := s.Collection(name).Indexes().List(ctx)
		must(t, err)
		add("createIndexes", name, "indexes", indexes)
		documents, err := s.Collection(name).Find(ctx, bson.D{})
		must(t, err)
		add("insert", name, "documents", documents)
	}
	return lines
}

func (s mongoStorage) load(t *testing.T, lines []string) {
	for _, line := range lines {
		var command bson.D
		must(t, bson.UnmarshalExtJSON([]byte(line), true, &command))
		must(t, s.RunCommand(bounded(t), command).Err())
	}
}

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// storageFlags configure access to the bucket of an s3://BUCKET/KEY URL.
type storageFlags struct {
	Endpoint  string `help:"URL of the S3 service." default:"https://s3.amazonaws.com" setting:"" placeholder:"URL"`
	Region    string `help:"Region of the service, if it has regions." setting:"" placeholder:"REGION"`
	AccessKey string `help:"Access key; default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY." name:"access-key" setting:"" placeholder:"KEY"`
	SecretKey string `help:"The access key's secret." name:"secret-key" setting:"" placeholder:"SECRET"`
	// SecretFile keeps the secret off the command line.
	SecretFile string `help:"File with that secret in its first line." name:"secret-key-file" setting:"" placeholder:"FILE"`
}

// parseS3 splits a URL s3://BUCKET/KEY. ok is false for any other text.
func parseS3(text string) (bucket, key string, ok bool, err error) {
	rest, ok := strings.CutPrefix(text, "s3://")
	if !ok {
		return "", "", false, nil
	}
	bucket, key, _ = strings.Cut(rest, "/")
	if bucket == "" {
		return "", "", false, fmt.Errorf("%q: expected s3://BUCKET/KEY", text)
	}
	return bucket, key, true, nil
}

func (f *storageFlags) client() (*minio.Client, error) {
	u, err := url.Parse(f.Endpoint)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || strings.Trim(u.Path, "/") != "" {
		return nil, fmt.Errorf("--s3-endpoint: %q is not http://HOST or https://HOST", f.Endpoint)
	}
	given, err := readSecret("s3-secret-key", f.SecretKey, f.SecretFile)
	if err != nil {
		return nil, err
	}
	who := credentials.NewEnvAWS()
	if f.AccessKey != "" || given != "" {
		who = credentials.NewStaticV4(f.AccessKey, given, "")
	}
	return minio.New(u.Host, &minio.Options{Creds: who, Secure: u.Scheme == "https", Region: f.Region})
}

// put creates an object with the given content and size. If the content cannot be read, no object
// is created.
func (f *storageFlags) put(ctx context.Context, bucket, key string, content io.Reader, size int64) error {
	cl, err := f.client()
	if err != nil {
		return err
	}
	// The client chooses parts that are large enough for the size.
	_, err = cl.PutObject(ctx, bucket, key, content, size, minio.PutObjectOptions{ContentType: "application/octet-stream"})
	return err
}

// get returns the content of an object. The caller must close it.
func (f *storageFlags) get(ctx context.Context, bucket, key string) (io.ReadCloser, error) {
	cl, err := f.client()
	if err != nil {
		return nil, err
	}
	object, err := cl.GetObject(ctx, bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return nil, err
	}
	if _, err := object.Stat(); err != nil {
		return nil, errors.Join(err, object.Close())
	}
	return object, nil
}

package s3

import (
	"slices"

	"github.com/interlock-go/lock/internal/storekit/urlparam"
	"github.com/interlock-go/lock/internal/storekit/urltls"
)

// spellings has the settings of the Go CDK, Terraform, Litestream, Hadoop, Arrow and others.
var spellings = slices.Concat(urlparam.Table{
	urlparam.Alias("endpoint", "endpoint_url endpoint_override aws_endpoint aws_endpoint_url s3_endpoint fs.s3a.endpoint"),
	urlparam.Alias("region", "region_name aws_region s3_region"),
	urlparam.Alias("profile", "profile_name aws_profile"),
	urlparam.Switch("path_style", "use_path_style force_path_style s3ForcePathStyle s3_use_path_style use_path_style_endpoint path_style_access fs.s3a.path.style.access"),
	urlparam.Translate("path_style", "addressing_style url_style s3_url_style", "path=true virtual=false vhost=false").Otherwise("write path_style=true or false, or leave it out"),
	urlparam.Switch("tls", urltls.EnableNames+" use_https s3_use_ssl fs.s3a.connection.ssl.enabled"),
	urlparam.Opposite("tls", "disable_https disableSSL"),
	urlparam.Translate("tls", "scheme", "https=true http=false"),
	urlparam.Switch("fips", "use_fips_endpoint"),
	urlparam.Switch("dualstack", "use_dualstack_endpoint"),
	urlparam.Alias("ssetype", "sse server_side_encryption"),
	urlparam.Alias("kmskeyid", "sse_kms_key_id"),
	urlparam.Alias("ca", "custom_ca_bundle"),

	urlparam.Ignore("awssdk hostname_immutable accelerate rate_limiter_capacity request_checksum_calculation response_checksum_validation"), // Go CDK
	urlparam.Ignore(`max_retries retry_mode use_lockfile skip_credentials_validation skip_region_validation skip_requesting_account_id
		skip_s3_checksum`), // Terraform
	urlparam.Ignore("concurrency part_size require_content_md5 connect_timeout read_timeout request_timeout"), // Litestream, Arrow

	urlparam.Refuse("access_key* secret_key secret_access_key aws_access_key* aws_secret* fs.s3a.access.key fs.s3a.secret.key", "write s3://ACCESS_KEY:SECRET@bucket"),
	urlparam.Refuse("token session_token aws_session_token aws_access_token", "set AWS_SESSION_TOKEN, with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
	urlparam.Refuse("role role_arn role_session_name role_external_id role_duration assume_role* external_id web_identity_token_file", "put the role into a profile, and write profile=NAME"),
	urlparam.RefuseUnless("anonymous anon no_sign_request", "false", "locks need credentials"),
	urlparam.RefuseUnless("skip_metadata_api_check", "false", "set AWS_EC2_METADATA_DISABLED=true"),
	urlparam.RefuseUnless("sign_payload", "false", "remove it, since the AWS SDK decides what is signed"),
	urlparam.Refuse("sse_customer_*", "write ssetype=aws:kms with kmskeyid"),
	urlparam.RefuseUnless("encrypt", "false", "write ssetype=AES256, or ssetype=aws:kms with kmskeyid"),
	urlparam.RefuseUnless("acl", "private", "grant access with a bucket policy"),
	urlparam.RefuseUnless("storage_class", "standard", "locks have the default storage class"),
	urlparam.Translate("tls", "insecure", "false=true").Otherwise("write endpoint=http://host:port for no TLS, or ca=FILE for a private CA"),
	urlparam.Refuse("bucket path", "write s3://bucket/folder"),
}, urltls.Spellings("ca", "cert", "key"), urltls.AlwaysVerify)

//! Lists incomplete multipart uploads, which `object_store` cannot do. S3 and GCS have the same request for it.

use hyper::header::{AUTHORIZATION, HeaderValue};
use milena_base::percent;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{HttpRequest, HttpRequestBody};
use object_store::gcp::GcpCredentialProvider;
use quick_xml::escape::unescape;

use super::http::{Http, elements};

pub(super) struct IncompleteUploads {
    pub http: Http,
    /// The bucket's URL.
    pub url: String,
    pub signer: Option<Signer>,
}

pub(super) enum Signer {
    /// With the region.
    Aws(AwsCredentialProvider, String),
    Google(GcpCredentialProvider),
}

fn generic(error: impl std::error::Error + Send + Sync + 'static) -> object_store::Error {
    object_store::Error::Generic {
        store: "multipart uploads",
        source: Box::new(error),
    }
}

impl IncompleteUploads {
    /// The ids of up to a thousand uploads to exactly this key.
    pub async fn ids(&self, key: &str) -> object_store::Result<Vec<String>> {
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        let url = format!("{}?prefix={}&uploads=", self.url, percent::encode(key));
        *request.uri_mut() = url.parse::<hyper::Uri>().map_err(generic)?;
        match &self.signer {
            Some(Signer::Aws(credentials, region)) => {
                let credential = credentials.get_credential().await?;
                AwsAuthorizer::new(&credential, "s3", region).try_authorize(&mut request, None)?;
            }
            Some(Signer::Google(credentials)) => {
                let bearer = format!("Bearer {}", credentials.get_credential().await?.bearer);
                let value = HeaderValue::from_str(&bearer).map_err(generic)?;
                request.headers_mut().insert(AUTHORIZATION, value);
            }
            None => {}
        }
        let response = self.http.send(request).await.map_err(generic)?;
        let body = response.into_body().bytes().await.map_err(generic)?;
        let body = String::from_utf8_lossy(&body);
        let text = |upload: &str, name: &str| {
            Some(unescape(&elements(upload, name).next()?).ok()?.into_owned())
        };
        let uploads =
            elements(&body, "Upload").filter(|upload| text(upload, "Key").as_deref() == Some(key));
        Ok(uploads
            .filter_map(|upload| text(&upload, "UploadId"))
            .collect())
    }
}

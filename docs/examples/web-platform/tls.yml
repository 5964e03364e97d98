tls:
  stores:
    default:
      defaultCertificate:
        certFile: /run/secrets/cert.pem
        keyFile: /run/secrets/key.pem

package io.forebay;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.Socket;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.ArrayList;
import java.util.List;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509ExtendedTrustManager;
import javax.net.ssl.X509TrustManager;

/** Accepts only servers whose certificate names the cluster and a role. Ignores host names. */
final class ServerVerifier extends X509ExtendedTrustManager {
  private static final int URI_NAME = 6;

  private final X509TrustManager chains;
  private final String prefix;

  /** If cluster is empty, the ID comes from the client's certificate, or else from the CA's. */
  ServerVerifier(byte[] ca, byte[] own, String cluster, String role) throws GeneralSecurityException, IOException {
    KeyStore roots = KeyStore.getInstance(KeyStore.getDefaultType());
    roots.load(null, null);
    for (X509Certificate root : parse(ca)) {
      roots.setCertificateEntry("ca" + roots.size(), root);
    }
    TrustManagerFactory factory = TrustManagerFactory.getInstance("PKIX");
    factory.init(roots);
    chains = (X509TrustManager) factory.getTrustManagers()[0];
    if (cluster.isEmpty()) {
      String[] parts = nameOf(parse(own.length > 0 ? own : ca).get(0)).split("/");
      if (parts.length < 3) {
        throw new CertificateException("the certificates name no cluster: set its ID");
      }
      cluster = parts[2];
    }
    prefix = "spiffe://" + cluster + "/" + role + "/";
  }

  private static List<X509Certificate> parse(byte[] pem) throws CertificateException {
    List<X509Certificate> all = new ArrayList<>();
    for (Certificate one : CertificateFactory.getInstance("X.509").generateCertificates(new ByteArrayInputStream(pem))) {
      all.add((X509Certificate) one);
    }
    if (all.isEmpty()) {
      throw new CertificateException("ca.crt is missing or empty");
    }
    return all;
  }

  /** Returns a certificate's only URI name, or "". */
  private static String nameOf(X509Certificate certificate) throws CertificateException {
    List<String> uris = new ArrayList<>();
    if (certificate.getSubjectAlternativeNames() != null) {
      for (List<?> name : certificate.getSubjectAlternativeNames()) {
        if (name.get(0).equals(URI_NAME)) {
          uris.add((String) name.get(1));
        }
      }
    }
    return uris.size() == 1 ? uris.get(0) : "";
  }

  @Override
  public void checkServerTrusted(X509Certificate[] chain, String type) throws CertificateException {
    chains.checkServerTrusted(chain, type);
    if (!nameOf(chain[0]).startsWith(prefix)) {
      throw new CertificateException("the server is " + nameOf(chain[0]) + ", not " + prefix + "*");
    }
  }

  @Override
  public void checkServerTrusted(X509Certificate[] chain, String type, Socket socket) throws CertificateException {
    checkServerTrusted(chain, type);
  }

  @Override
  public void checkServerTrusted(X509Certificate[] chain, String type, SSLEngine engine) throws CertificateException {
    checkServerTrusted(chain, type);
  }

  @Override
  public void checkClientTrusted(X509Certificate[] chain, String type) throws CertificateException {
    throw new CertificateException("a client accepts no connections");
  }

  @Override
  public void checkClientTrusted(X509Certificate[] chain, String type, Socket socket) throws CertificateException {
    checkClientTrusted(chain, type);
  }

  @Override
  public void checkClientTrusted(X509Certificate[] chain, String type, SSLEngine engine) throws CertificateException {
    checkClientTrusted(chain, type);
  }

  @Override
  public X509Certificate[] getAcceptedIssuers() {
    return chains.getAcceptedIssuers();
  }
}

<?xml version="1.0" encoding="UTF-8"?>
<!-- Alluxio's POMs name other repositories, but Maven Central has every jar that is needed. -->
<settings xmlns="http://maven.apache.org/SETTINGS/1.0.0">
  <mirrors>
    <mirror>
      <id>central</id>
      <mirrorOf>*</mirrorOf>
      <url>https://repo.maven.apache.org/maven2</url>
    </mirror>
  </mirrors>
</settings>

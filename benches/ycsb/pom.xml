<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>quorate.peers</groupId>
  <artifactId>ycsb</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <!-- Only resolves the class path for ../classpath.sh. -->
  <dependencies>
    <dependency><groupId>site.ycsb</groupId><artifactId>core</artifactId><version>0.17.0</version></dependency>
    <dependency><groupId>io.etcd</groupId><artifactId>jetcd-core</artifactId><version>0.8.5</version></dependency>
  </dependencies>
</project>

<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>test</groupId>
  <artifactId>server</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>quorate</groupId>
      <artifactId>quorate-server</artifactId>
      <version>${quorate.version}</version>
    </dependency>
  </dependencies>
</project>

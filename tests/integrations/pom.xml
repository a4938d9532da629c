<?xml version="1.0" encoding="UTF-8"?>
<!-- Lets run.sh test copies of these projects in one run of Maven. "bank" is examples/bank. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>test</groupId>
  <artifactId>integrations</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <modules>
    <module>starter</module>
    <module>shedlock</module>
    <module>bank</module>
  </modules>
</project>

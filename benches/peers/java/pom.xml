<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>quorate.peers</groupId>
  <artifactId>peers</artifactId>
  <version>1</version>
  <packaging>jar</packaging>
  <!-- Built by bench.peers into target/peers/java of the repository: the jar, and what it needs in lib/. -->
  <properties>
    <maven.compiler.release>25</maven.compiler.release>
    <project.build.sourceEncoding>UTF-8</project.build.sourceEncoding>
    <output>${project.basedir}/../../../target/peers/java</output>
  </properties>
  <dependencies>
    <dependency><groupId>io.aeron</groupId><artifactId>aeron-cluster</artifactId><version>1.51.0</version></dependency>
    <dependency><groupId>com.alipay.sofa</groupId><artifactId>jraft-core</artifactId><version>1.4.1</version>
      <exclusions><exclusion><groupId>net.nicoulaj.maven.plugins</groupId><artifactId>*</artifactId></exclusion></exclusions>
    </dependency>
    <!-- The jar of ratis-metrics-default 3.3.1 could not be downloaded. -->
    <dependency><groupId>org.apache.ratis</groupId><artifactId>ratis-server</artifactId><version>3.3.0</version></dependency>
    <dependency><groupId>org.apache.ratis</groupId><artifactId>ratis-grpc</artifactId><version>3.3.0</version></dependency>
    <dependency><groupId>org.apache.ratis</groupId><artifactId>ratis-netty</artifactId><version>3.3.0</version></dependency>
    <dependency><groupId>org.apache.ratis</groupId><artifactId>ratis-metrics-default</artifactId><version>3.3.0</version></dependency>
    <dependency><groupId>io.microraft</groupId><artifactId>microraft</artifactId><version>0.9</version></dependency>
    <dependency><groupId>org.hdrhistogram</groupId><artifactId>HdrHistogram</artifactId><version>2.2.2</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-api</artifactId><version>2.0.20</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>2.0.20</version></dependency>
    <!-- Only for fluree/raft, whose jar the user provides. -->
    <dependency><groupId>org.clojure</groupId><artifactId>clojure</artifactId><version>1.12.8</version></dependency>
    <dependency><groupId>org.clojure</groupId><artifactId>core.async</artifactId><version>1.9.865</version></dependency>
    <dependency><groupId>org.clojure</groupId><artifactId>tools.logging</artifactId><version>1.3.2</version></dependency>
  </dependencies>
  <build>
    <directory>${output}</directory>
    <finalName>peers</finalName>
    <plugins>
      <plugin><groupId>org.apache.maven.plugins</groupId><artifactId>maven-resources-plugin</artifactId><version>3.5.0</version></plugin>
      <plugin>
        <groupId>org.apache.maven.plugins</groupId><artifactId>maven-compiler-plugin</artifactId><version>3.16.0</version>
        <configuration><showWarnings>true</showWarnings><compilerArgs><arg>-Xlint:all,-processing,-classfile</arg></compilerArgs></configuration>
      </plugin>
      <plugin><groupId>org.apache.maven.plugins</groupId><artifactId>maven-surefire-plugin</artifactId><version>3.7.0</version></plugin>
      <plugin><groupId>org.apache.maven.plugins</groupId><artifactId>maven-jar-plugin</artifactId><version>3.5.1</version></plugin>
      <plugin>
        <groupId>org.apache.maven.plugins</groupId><artifactId>maven-dependency-plugin</artifactId><version>3.11.0</version>
        <executions><execution>
          <id>lib</id><phase>package</phase><goals><goal>copy-dependencies</goal></goals>
          <configuration><outputDirectory>${output}/lib</outputDirectory><includeScope>runtime</includeScope></configuration>
        </execution></executions>
      </plugin>
    </plugins>
  </build>
</project>

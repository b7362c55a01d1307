<!-- The clients of Redis for Java that AskRedis.java uses, and the jars from which it takes the scripts of Spring, by version. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>noria</groupId>
  <artifactId>noria-interop</artifactId>
  <version>1</version>
  <dependencies>
    <dependency><groupId>io.lettuce</groupId><artifactId>lettuce-core</artifactId><version>7.9.0.RELEASE</version></dependency>
    <dependency><groupId>redis.clients</groupId><artifactId>jedis</artifactId><version>8.0.2</version></dependency>
  </dependencies>
  <build>
    <plugins>
      <plugin>
        <artifactId>maven-dependency-plugin</artifactId>
        <configuration>
          <artifactItems>
            <artifactItem><groupId>org.springframework.cloud</groupId><artifactId>spring-cloud-gateway-server</artifactId><version>3.0.0</version></artifactItem>
            <artifactItem><groupId>org.springframework.cloud</groupId><artifactId>spring-cloud-gateway-server</artifactId><version>3.1.9</version></artifactItem>
            <artifactItem><groupId>org.springframework.cloud</groupId><artifactId>spring-cloud-gateway-server</artifactId><version>4.1.5</version></artifactItem>
            <artifactItem><groupId>org.springframework.cloud</groupId><artifactId>spring-cloud-gateway-server-webflux</artifactId><version>5.0.0</version></artifactItem>
          </artifactItems>
        </configuration>
      </plugin>
    </plugins>
  </build>
</project>

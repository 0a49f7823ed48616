# The classic file: a ZooKeeper, and nodes that know nothing but its name. `docker compose -f docker/compose-zookeeper.yaml up`.
# With the port "9092" in place of "9092:9092", `--scale kafka=3` makes three of them one cluster.
services:
  zookeeper:
    image: wurstmeister/zookeeper
    ports:
      - "2181:2181"
  kafka:
    image: milena
    build:
      context: ..
      dockerfile: docker/Dockerfile
    ports:
      - "9092:9092"
    environment:
      KAFKA_ADVERTISED_HOST_NAME: 127.0.0.1
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
    volumes:
      # Read once at the start, for the port under which Docker publishes 9092.
      - /var/run/docker.sock:/var/run/docker.sock

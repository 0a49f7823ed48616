package harness;

import java.io.IOException;
import java.net.Socket;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.message.CreateAclsRequestData;
import org.apache.kafka.common.message.DeleteAclsRequestData;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.CreateAclsRequest;
import org.apache.kafka.common.requests.CreateAclsResponse;
import org.apache.kafka.common.requests.DeleteAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsResponse;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;

/** Stands in for the authorizer. Changes become requests to the controller. */
final class Acls extends StandIn {
    Acls(Node node) {
        super(node);
    }

    public List<AclBinding> acls(AclBindingFilter filter) {
        var acls = node.image().acls().acls().values();
        return acls.stream().map(acl -> acl.toBinding()).filter(filter::matches).toList();
    }

    public List<?> createAcls(Object context, List<AclBinding> acls) throws IOException {
        var data = new CreateAclsRequestData().setCreations(acls.stream().map(CreateAclsRequest::aclCreation).toList());
        var response = (CreateAclsResponse) send(new CreateAclsRequest.Builder(data).build());
        return response.results().stream()
            .map(result -> new AclCreateResult(Errors.forCode(result.errorCode()).exception()))
            .map(CompletableFuture::completedFuture)
            .toList();
    }

    public List<?> deleteAcls(Object context, List<AclBindingFilter> filters) throws IOException {
        var data = new DeleteAclsRequestData();
        data.setFilters(filters.stream().map(DeleteAclsRequest::deleteAclsFilter).toList());
        var response = (DeleteAclsResponse) send(new DeleteAclsRequest.Builder(data).build());
        return response.filterResults().stream()
            .map(result -> result.matchingAcls().stream().map(DeleteAclsResponse::aclBinding))
            .map(deleted -> new AclDeleteResult(deleted.map(AclDeleteResult.AclBindingDeleteResult::new).toList()))
            .map(CompletableFuture::completedFuture)
            .toList();
    }

    private AbstractResponse send(AbstractRequest request) throws IOException {
        if (!node.ports.containsKey(NodeProperties.HARNESS)) {
            throw node.lane.needs("the object Authorizer of a broker");
        }
        try (Socket socket = Connections.logIn(node.port(NodeProperties.HARNESS), NodeProperties.HARNESS)) {
            return Connections.send(socket, request);
        }
    }
}
